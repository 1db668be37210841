"""What the episodes of a stress test show, and the line that says it."""

from __future__ import annotations

from collections.abc import Iterable, Sequence
from dataclasses import dataclass, replace
from typing import Literal

from slipstream.digits import format_figure
from slipstream.verdict.episode import list_completed
from slipstream.verdict.perturbations import OF_SENSORS, Stress, split_name
from slipstream.verdict.record import Play
from slipstream.verdict.statistics import claims
from slipstream.verdict.statistics.claims import Checks, Evidence
from slipstream.verdict.statistics.estimate import estimate_player
from slipstream.verdict.statistics.repeats import drop_repeats

StressOutcome = Literal["survived", "lost", "undecided", "not played"]
ESCAPES_NOISE = "the controller reads the environment or info, which have no noise"
MAX_NAMED_STRESSES = 3  # of those that were not decided


@dataclass(frozen=True)
class StressResult:
    """A policy against the user's player under one stress.

    Attributes:
        outcome: `survived` if the policy is shown to be better, and `lost` if it is shown to be worse or if it fails.
        mean, other_mean: the returns of both, in so many `episodes`.
        low, high: the 95 % interval of their difference.
        note: what has failed, or why the figures decide nothing.
    """

    stress: Stress
    outcome: StressOutcome = "not played"
    mean: float | None = None
    other_mean: float | None = None
    low: float | None = None
    high: float | None = None
    episodes: int = 0
    note: str = ""

    def describe_figures(self) -> str:
        """Give both returns, and the note."""
        figures = ""
        if self.mean is not None and self.other_mean is not None:
            figures = f"{format_figure(self.mean)} against {format_figure(self.other_mean)}"
        return "; ".join(filter(None, [figures, self.note]))

    def __str__(self) -> str:
        figures = self.describe_figures()
        return f"{self.stress} ({figures})" if figures else str(self.stress)


def meets_sensors(stresses: Iterable[Stress]) -> bool:
    """Tell whether one of these perturbs the observations."""
    return any(split_name(stress.name)[0] in OF_SENSORS for stress in stresses)


def count_least_scenarios(checks: Checks) -> int:
    """Count the scenarios from which a stress counts as played."""
    return checks.listed or claims.MIN_EQUAL_EPISODES


def judge_stress(stress: Stress, ours: Play, theirs: Play, checks: Checks) -> StressResult:
    """Compare two players by the rules of the verdict. The rare catastrophes of training are left to that."""
    if theirs.error:
        return StressResult(stress, "undecided", note=f"the controller fails: {_shorten_error(theirs.error)}")
    if ours.error:
        return StressResult(stress, "lost", note=f"it fails: {_shorten_error(ours.error)}")
    played = min(len(ours.episodes), len(theirs.episodes))
    if played < count_least_scenarios(checks):
        return StressResult(stress)
    count = len(drop_repeats(ours.episodes[:played])) if checks.order == "in order" else played
    own, other = ours.episodes[:count], theirs.episodes[:count]
    failures, other_failures = (count - len(list_completed(each)) for each in (own, other))
    result = StressResult(stress, "undecided", episodes=count)
    if count not in (failures, other_failures):
        estimates = [replace(estimate_player(each), played=played) for each in (own, other)]
        comparison = claims.decide_comparison(Evidence(estimates[0], estimates[1], "the controller", checks))
        outcome: StressOutcome = "lost" if comparison.outcome == "worse" else "undecided"
        note = "" if comparison.is_won else comparison.withheld
        figures = estimates[0].interval.mean, comparison.mean, comparison.low, comparison.high
        result = StressResult(stress, "survived" if comparison.is_won else outcome, *figures, count, note)
    if failures - other_failures > claims.TOLERATED_FAILURES * count:
        return replace(result, outcome="lost", note=f"the environment fails in {failures} of its {count} episodes")
    return replace(result, note=claims.FAILED) if result.mean is None else result


def _shorten_error(error: str) -> str:
    return error.removeprefix("controller: ").partition(" for the observation ")[0]


def select_results(results: Sequence[StressResult], *outcomes: StressOutcome) -> list[StressResult]:
    """Select those with one of these outcomes."""
    return [result for result in results if result.outcome in outcomes]


def describe_stresses(results: Sequence[StressResult], other: str) -> str:
    """Name each loss to the `other` player, and count the rest. The text is empty without a stress test."""
    lost = select_results(results, "lost")
    survived = select_results(results, "survived")
    undecided = select_results(results, "undecided")
    unplayed = select_results(results, "not played")
    if len(unplayed) == len(results):
        return "not played, for lack of time" if results else ""
    if len(survived) == len(results):
        return f"it still beats {other} under each of {len(results)} stresses"
    clauses = []
    if lost:
        clauses.append(f"it loses to {other} {' and '.join(map(str, lost))}")
    if survived:
        clauses.append(f"it still wins under {len(survived)} of {len(results)} stresses")
    if undecided:
        clauses.append(f"not decided {_name_stresses(undecided)}")
    if unplayed:
        clauses.append(f"{len(unplayed)} of {len(results)} stresses had no time")
    return "; ".join(clauses)


def _name_stresses(results: Sequence[StressResult]) -> str:
    """The lowest lead comes first, as it may be a loss that these episodes are too few to show."""
    ranked = sorted(results, key=lambda result: (result.mean or 0.0) - (result.other_mean or 0.0))
    names = [str(replace(result, note="")) for result in ranked[:MAX_NAMED_STRESSES]]
    rest = len(results) - len(names)
    return " and ".join([*names, f"under {rest} more"] if rest else names)
