"""The time of one call of `train` or `resume`: what each phase was allotted, what it took, and what has stopped it."""

from __future__ import annotations

import math
from dataclasses import asdict, dataclass, field

from slipstream.config.facts import Facts
from slipstream.config.run import Run
from slipstream.config.values import Json
from slipstream.planning.allotment import Allotment, Limit, Portion, allot
from slipstream.planning.costs import Costs, Phase, describe_preparations
from slipstream.planning.time_limits import get_time_limit, parse_duration
from slipstream.system.clock import read_clock

EXAMINATION = "examination"  # a worker runs its phases, so their times are not known apart
EARLIER_CALLS = "earlier calls"


@dataclass
class Timeline:
    """The call's limit on the clock of deadlines.

    Attributes:
        allotted: the last portion of each phase.
        taken: the seconds of the parts of the call that are over, by their titles.
        stopped: the titles of the phases that a deadline has stopped before their counts.
    """

    seconds: float = math.inf
    is_budget: bool = False
    begun: float = field(default_factory=read_clock)
    allotted: dict[Phase, Portion] = field(default_factory=dict)
    taken: dict[str, float] = field(default_factory=dict)
    stopped: list[str] = field(default_factory=list)

    @property
    def now(self) -> float:
        """The time that is spent."""
        return read_clock() - self.begun

    @property
    def is_limited(self) -> bool:
        """Whether the call has a limit of time."""
        return math.isfinite(self.seconds)

    def take_limit(self, run: Run) -> None:
        """Take `limits.max_seconds`, unless the call has a budget."""
        if not self.is_budget:
            self.seconds = run.limits.max_seconds or math.inf

    def take_budget(self, seconds: float) -> None:
        """Take a time that includes the test."""
        self.seconds = seconds
        self.is_budget = True

    def allot(self, next_phase: Phase, total_steps: int, costs: Costs) -> Allotment:
        """Allot what is left now, and keep the portions."""
        allotment = allot(Limit(self.seconds, self.is_budget, self.now, next_phase), total_steps, costs)
        self.allotted |= allotment.portions
        return allotment

    def end_phase(self, title: str, is_stopped: bool = False) -> None:
        """Count the time since the end of the last phase."""
        self.taken[title] = self.taken.get(title, 0.0) + self.now - sum(self.taken.values())
        if is_stopped and title not in self.stopped:
            self.stopped.append(title)

    def end_examination(self, run: Run, facts: Facts | None) -> None:
        """Take over what a worker has done."""
        limit = read_limit(run)
        self.seconds = limit.seconds
        self.is_budget = limit.is_budget
        if facts is not None:
            self.allotted |= allot_preparations(run, facts).portions
            self.stopped += facts.stopped
        self.end_phase(EXAMINATION)

    def to_dict(self) -> Json:
        """Return it as JSON holds it, with None for a time that is not limited."""
        allotted = {phase.title: asdict(portion) for phase, portion in sorted(self.allotted.items())}
        for portion in allotted.values():
            portion["seconds"] = _round_seconds(portion["seconds"])
        return {
            "limit": _round_seconds(self.seconds),
            "allotted": allotted,
            "taken": {title: _round_seconds(seconds) for title, seconds in self.taken.items()},
            "stopped": list(self.stopped),
        }


def _round_seconds(seconds: float) -> float | None:
    return round(seconds, 2) if math.isfinite(seconds) else None


def read_limit(run: Run) -> Limit:
    """Return the limit of a run that has not begun."""
    return Limit(get_time_limit(run), is_budget=bool(parse_duration(run.time_budget)))


def allot_preparations(run: Run, facts: Facts | None = None) -> Allotment:
    """Allot the phases of the examination, whose worker does not know the time that is spent."""
    return allot(read_limit(run), run.total_steps, describe_preparations(run, facts))
