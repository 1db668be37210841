"""budget.json: the request of a time budget, its attempts, and the time used. It is enough to resume."""

from __future__ import annotations

import json
import threading
from dataclasses import asdict, dataclass, field
from pathlib import Path

from slipstream.config import arguments
from slipstream.config.facts import Facts
from slipstream.config.files import run_from_dict, run_to_dict, write_file
from slipstream.config.plan import Plan
from slipstream.config.request import Request
from slipstream.config.source_files import relocate_sources
from slipstream.config.values import Json
from slipstream.errors import explain_read_errors

FILE = "budget.json"
_writing = threading.Lock()


@dataclass
class Attempt:
    """One run within a budget.

    Attributes:
        options: the candidate's; `total_steps` joins them when the attempt begins.
        allotted: its seconds of wall time.
        last: it has all cores, and the rest of the time.
        score, margin: the mean return of its validation episodes, and half the width of its 95 % interval.
        failure: why it has no policy.
        episodes, failed_episodes: all of its validation episodes, and those in which the environment has raised.
    """

    number: int
    name: str
    options: Json
    cores: int
    allotted: float
    last: bool = False
    done: bool = False
    steps: int = 0
    seconds: float = 0.0
    score: float | None = None
    margin: float = 0.0
    failure: str = ""
    episodes: int = 0
    failed_episodes: int = 0


@dataclass
class Ledger:
    """The state of a time budget.

    Attributes:
        seconds, used: the budget of wall time, and the part that is spent.
        best: the number of the attempt whose policy the directory holds; 0 before any has been validated.
        slots: the attempts that run at the same time.
        speed: steps/s of the default configuration on all cores; 0 if no pilot run has measured it.
        overhead: the seconds that a run needs to start and to stop.
        max_steps: truncates the validation episodes of every attempt alike.
    """

    request: Json
    facts: Json | None
    seconds: float
    used: float = 0.0
    attempts: list[Attempt] = field(default_factory=list)
    best: int = 0
    finished: bool = False
    slots: int = 1
    speed: float = 0.0
    overhead: float = 0.5
    max_steps: int = 0

    @classmethod
    def for_plan(cls, plan: Plan, seconds: float) -> Ledger:
        """Begin the ledger of a new budget."""
        request = vars(plan.request) | {"base": plan.request.base and run_to_dict(plan.request.base)}
        return cls(arguments.encode(request), arguments.encode(plan.facts and asdict(plan.facts)), seconds)

    def restore_inputs(self) -> tuple[Request, Facts | None]:
        """Return the resolver's inputs."""
        request, facts = arguments.decode(self.request), arguments.decode(self.facts)
        restored = Request(**request | {"base": request["base"] and run_from_dict(request["base"])})
        if not facts:
            return restored, None
        return restored, Facts.from_dict(facts)

    def write(self, directory: Path) -> None:
        """Write it atomically, from any thread."""
        with _writing:
            write_file(directory / FILE, json.dumps(asdict(self), indent=1).encode())


def read_unfinished(directory: Path) -> Ledger | None:
    """Return the ledger of a time budget that was interrupted in this directory, if there is one."""
    if not (directory / FILE).is_file():
        return None
    with explain_read_errors(f"{directory / FILE}: damaged"):
        values = relocate_sources(json.loads((directory / FILE).read_bytes()), directory)
        values["attempts"] = [Attempt(**attempt) for attempt in values["attempts"]]
        ledger = Ledger(**values)
    return None if ledger.finished else ledger
