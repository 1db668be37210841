"""What a runner and the scheduler exchange: the setting, decisions and events. Times are seconds of the budget."""

from __future__ import annotations

from dataclasses import dataclass, field
from typing import TYPE_CHECKING, NamedTuple

if TYPE_CHECKING:
    from slipstream.config.values import Json
    from slipstream.planning.race_profile import RaceProfile

Returns = list[float | None]  # of the validation episodes in their order; None where the environment has raised
BEST_CHECKPOINT = 0  # in the place of a trial's number


@dataclass(frozen=True)
class Candidate:
    """A configuration that a race may try.

    Attributes:
        learner: the name of its `RaceProfile`.
        wider: the hidden layers of its variants, each twice as wide as the last.
        family: it is a variant of the first candidate that has the same; empty: it stands alone.
        least_steps: that it needs, if its learner needs fewer.
    """

    name: str
    options: Json
    learner: str
    wider: list[list[int]] = field(default_factory=list)
    family: str = ""
    least_steps: int = 0


@dataclass(frozen=True)
class Setting:
    """What is given for a race.

    Attributes:
        candidates: the most promising first.
        profiles: by their names; the first is that of the default configuration, which has no options.
        node_cores: the most that one trial can have.
        end: of training, unless the verdict turns out to need more time.
        fixed_steps: of every trial, if the user has given them.
        refiner: the candidate that can refine a policy, if there is one.
    """

    candidates: list[Candidate]
    profiles: dict[str, RaceProfile]
    cores: int
    node_cores: int
    end: float
    seed: int = 0
    fixed_steps: int = 0
    refiner: Candidate | None = None


class TimeSlice(NamedTuple):
    """The share of one trial in a round."""

    cores: int
    seconds: float


@dataclass(frozen=True)
class Train:
    """Train a trial until `end`. Its schedules span `slices`: this one, and those that it gets if it wins."""

    trial: int
    cores: int
    end: float
    slices: list[TimeSlice]


@dataclass(frozen=True)
class Validate:
    """Play a trial's newest checkpoint, or `BEST_CHECKPOINT`, on one core; `with_rules`: the user's players too."""

    trial: int
    with_rules: bool = False


@dataclass(frozen=True)
class Deliver:
    """Make a trial's newest checkpoint the budget's policy, before the next `ask`."""

    trial: int


@dataclass(frozen=True)
class Finish:
    """End the race. `is_early`: time is left, but nothing improves any more."""

    is_early: bool = False


@dataclass(frozen=True)
class Trained:
    """A time slice has ended.

    Attributes:
        steps: of the trial so far.
        seconds, wall_seconds: of training, and with its start and end.
        speed: steps/s; 0 if it was not measured.
        episode_steps: the mean length of its whole episodes; 0 if it tells nothing new.
        is_done: the trial cannot be continued.
        is_satisfied: a target is reached, or a callback has asked to stop.
    """

    trial: int
    cores: int
    steps: int
    seconds: float
    wall_seconds: float
    speed: float
    episode_steps: int = 0
    work_seconds: dict[str, float] = field(default_factory=dict)
    is_done: bool = False
    is_satisfied: bool = False


@dataclass(frozen=True)
class Validated:
    """A validation has ended.

    Attributes:
        is_partial: a signal has cut it short, so it does not rank the trial.
        is_solved: the trial has met the user's target.
        is_base_feasible: the controller of `base` has played, and meets the constraints.
        is_worse_unchanged: than the controller, in each episode of `robust` that has no perturbation.
        is_near_limit: it seems feasible, but by so little that the test may not confirm it.
        verdict_seconds: the time that the verdict would need for this policy.
        rules, rule_seconds: the scores of the user's players, and the further time that they took.
        violation: of the constraints; 0 for a feasible policy, and 0.5 at twice a limit.
        metrics: the means of the user's.
        base_returns: of the controller of `base`, if the user's players have played.
    """

    trial: int
    returns: Returns
    seconds: float
    burdens: list[str] = field(default_factory=list)
    is_partial: bool = False
    is_solved: bool = False
    is_one_episode: bool = False
    verdict_seconds: float = 0.0
    rules: dict[str, float] = field(default_factory=dict)
    rule_seconds: float = 0.0
    violation: float = 0.0
    metrics: dict[str, float] = field(default_factory=dict)
    base_returns: Returns = field(default_factory=list)
    is_base_feasible: bool = False
    is_worse_unchanged: bool = False
    is_near_limit: bool = False


@dataclass(frozen=True)
class Failed:
    """An error has ended a trial."""

    trial: int
    reason: str


@dataclass(frozen=True)
class Stopped:
    """A signal has come: what is trained is still validated, and nothing else begins."""


@dataclass(frozen=True)
class Resized:
    """A cluster has lost or gained a node."""

    cores: int


Decision = Train | Validate | Deliver | Finish
Event = Trained | Validated | Failed | Stopped | Resized
