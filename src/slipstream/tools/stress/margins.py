"""The result of `stress`, and its file in the run's directory."""

from __future__ import annotations

import json
from contextlib import suppress
from dataclasses import dataclass, field, replace
from itertools import zip_longest
from pathlib import Path

from slipstream.config.files import write_file
from slipstream.config.values import Json
from slipstream.display import align_columns
from slipstream.migrations import FORMAT, lift_values
from slipstream.store.delivery import UNREADABLE
from slipstream.verdict.decision import StressResult
from slipstream.verdict.perturbations import ARGUMENTS, UNCHANGED, Stress, format_range, format_size
from slipstream.verdict.stored_form import decode, encode

FILE = "stress.json"
NO_PROOF = "A stress test tries some sizes of each perturbation alone, in the simulator. It is no proof of stability."
VERBS = {"survived": "beats", "no loss seen": "beats", "lost": "loses to", "infeasible": "violates a limit beside"}
OF_LIMITS = {"survived": "meets its limits", "no loss seen": "meets its limits", "infeasible": "violates a limit"}
OUTCOMES = {
    "lost": "loses",
    "infeasible": "violates a limit",
    "undecided": "is not decided",
    "not played": "was not played",
}


@dataclass(frozen=True)
class Margins:
    """How far a plant may differ from its simulator while a policy still beats the controller; `print` shows a table.

    Attributes:
        policy, controller: the names of both players.
        ranges: for each perturbation, the lowest and the highest size up to which the policy is shown to be better, and
            to meet its limits. It is empty if the policy does not do so on the unchanged plant.
        results: of every size that was played, with its `stress`, `outcome`, `mean` and `other_mean`.
        edges: the first result beyond each range that is no win. A range without one ends where the search did.
        neutral: the size of each perturbation in the unchanged plant.
        episodes: of each player at each size.
        notes: what else the reader must know.
        weights: the checksum of the run's newest policy at that time.
    """

    policy: str
    controller: str
    ranges: dict[str, tuple[float, float]] = field(default_factory=dict, hash=False)
    results: tuple[StressResult, ...] = field(default=(), repr=False)
    edges: tuple[StressResult, ...] = field(default=(), repr=False)
    neutral: dict[str, float] = field(default_factory=dict, hash=False, repr=False)
    episodes: int = 0
    notes: tuple[str, ...] = ()
    weights: str = field(default="", repr=False)

    @property
    def unchanged_result(self) -> StressResult:
        """The result on the unchanged plant."""
        return next((each for each in self.results if each.stress == UNCHANGED), StressResult(UNCHANGED))

    @property
    def rows(self) -> list[Json]:
        """A row for each result; `pandas.DataFrame` takes them."""
        return [
            {"perturbation": each.stress.name, "size": each.stress.size}
            | {name: value for name, value in vars(each).items() if name != "stress"}
            for each in self.results
        ]

    def to_dict(self) -> Json:
        """Return it as JSON holds it."""
        ranges = {name: list(ends) for name, ends in self.ranges.items()}
        return dict(encode(self)) | {"ranges": ranges, "rows": self.rows}

    def describe_unchanged(self) -> str:
        """Give the result on the unchanged plant in a sentence."""
        result = self.unchanged_result
        claim = f"{VERBS.get(result.outcome, 'is not shown to beat')} {self.controller}"
        if not result.compares_returns:
            claim = OF_LIMITS.get(result.outcome, "is not shown to meet its limits")
        figures = result.describe_figures() or result.outcome
        return f"On the unchanged plant {self.policy} {claim}: {figures}, in {self.episodes} episodes."

    def list_cells(self) -> list[list[str]]:
        """Tabulate the ranges, below a heading."""
        heading = "it still wins" if self.unchanged_result.compares_returns else "it meets its limits"
        if any(each.outcome == "no loss seen" for each in self.results):
            heading = "no loss seen"
        cells = [["perturbation", heading, "there it returns", "beyond that it"]]
        by_stress = {each.stress: each for each in self.results}
        for name, ends in self.ranges.items():
            within = format_range(name, *ends) if ends[0] < ends[1] else "only unchanged"
            last = [by_stress[Stress(name, end)] for end in ends if end != self.neutral[name]]
            edges = [_describe_edge(each) for each in self.edges if each.stress.name == name] or ["was not tried"]
            columns = [name.removeprefix(f"{ARGUMENTS}.")], [within], [each.describe_figures() for each in last], edges
            cells += map(list, zip_longest(*columns, fillvalue=""))
        return cells if self.ranges else []

    def __str__(self) -> str:
        table = "".join(f"{line}\n" for line in align_columns(self.list_cells()))
        return "\n".join([self.describe_unchanged(), "", *filter(None, [table]), *self.notes, NO_PROOF])


def _describe_edge(result: StressResult) -> str:
    needs_note = result.outcome != "undecided" or result.mean is None or result.is_limit_undecided
    figures = (result if needs_note else replace(result, note="")).describe_figures()
    text = f"{OUTCOMES[result.outcome]} at {format_size(result.stress.name, result.stress.size)}"
    return f"{text} ({figures})" if figures else text


def write_margins(directory: Path, margins: Margins) -> None:
    """On a full or read-only disk the caller still has them."""
    with suppress(OSError):
        write_file(directory / FILE, json.dumps(margins.to_dict() | {"format": FORMAT}, indent=1).encode())


def read_margins(directory: Path) -> Margins | None:
    """Read the last ones of a run."""
    with suppress(*UNREADABLE):
        return decode(Margins, lift_values("margins", json.loads((directory / FILE).read_bytes()), directory / FILE))
    return None
