"""The state of a time budget: its trials, their race, and the time used."""

from __future__ import annotations

from dataclasses import dataclass, field
from typing import TYPE_CHECKING

if TYPE_CHECKING:
    from slipstream.config.values import Json
    from slipstream.evaluation.validation import ValidationSet
    from slipstream.training.race.scheduling.messages import Returns, Trained


@dataclass
class TrialRecord:
    """One run within a budget.

    Attributes:
        options: the candidate's. The `total_steps` for which the others are derived joins them when it begins.
        cores, speed: those of its last time slice, and its steps/s there.
        allotted: the seconds of all its time slices.
        last: it has reached the last round of a bracket.
        done: it cannot be continued.
        seconds, core_seconds: of its training.
        score, margin: the mean return of its last validation, and half the width of the 95 % interval.
        failure: why it cannot be continued, if that is an error.
        episodes, failed_episodes: those of its last validation, and those in which the environment has raised.
        learner: the kind of its learner.
        history: the seconds of the budget and the score of each validation.
        validation_seconds: of its last validation.
        parent: the number of the trial whose policy it refines, and whose core-seconds it begins with; or 0.
        awaits_validation: its newest checkpoint has no score yet.
        gain: the paired difference of its last two validations; None before the second.
        improved_at: its core-seconds when a validation last showed a gain.
        burdens: what makes its policy harder to deploy than the default's.
        violation, metrics: of its last validation; see `Validated`.
    """

    number: int
    name: str
    options: Json
    cores: int
    allotted: float = 0.0
    last: bool = False
    done: bool = False
    steps: int = 0
    seconds: float = 0.0
    score: float | None = None
    margin: float = 0.0
    failure: str = ""
    episodes: int = 0
    failed_episodes: int = 0
    learner: str = ""
    speed: float = 0.0
    core_seconds: float = 0.0
    returns: Returns = field(default_factory=list)
    history: list[list[float]] = field(default_factory=list)
    validation_seconds: float = 0.0
    parent: int = 0
    awaits_validation: bool = False
    gain: float | None = None
    improved_at: float = 0.0
    burdens: list[str] = field(default_factory=list)
    violation: float = 0.0
    metrics: dict[str, float] = field(default_factory=dict)

    def __str__(self) -> str:
        return f"trial {self.number}, {self.name}"


@dataclass
class BestCheckpoint:
    """The checkpoint that the directory holds; its trial may have gone on since.

    Attributes:
        core_seconds: of its training.
        summary: its trial's at that time.
        is_delivered: False while its files are being copied.
        violation, is_worse_unchanged, is_near_limit: see `Validated`.
    """

    returns: Returns = field(default_factory=list)
    core_seconds: float = 0.0
    summary: Json = field(default_factory=dict)
    is_delivered: bool = True
    violation: float = 0.0
    is_worse_unchanged: bool = False
    is_near_limit: bool = False


@dataclass
class Bracket:
    """A race of some rounds, at whose end the schedules of its last survivors are complete.

    Attributes:
        end: in seconds of the budget; None: when training ends.
        numbers: of its trials; `waiting` await their first validation in it.
        survivors: the trials that have had a time slice in the present round.
        places, round_end: of the present round, as planned.
        round_ends: of the finished rounds, in seconds of the budget.
        first_returns: the best checkpoint's when it began.
    """

    begin: float
    end: float | None
    numbers: list[int]
    waiting: list[int]
    survivors: list[int] = field(default_factory=list)
    places: int = 0
    round_end: float = 0.0
    round_ends: list[float] = field(default_factory=list)
    first_returns: Returns = field(default_factory=list)

    @property
    def round(self) -> int:
        """The index of the present round."""
        return len(self.round_ends)


@dataclass
class Ledger:
    """The state of a time budget, which is enough to resume it.

    Attributes:
        seconds, used: the budget of wall time, and the part that is spent.
        best: the number of the best checkpoint's trial; 0 before there is one.
        slots: the trials that can run at the same time.
        speed: steps/s of the default configuration on `speed_cores`; 0 if it is not known.
        overhead: the seconds that a run needs to start and to stop.
        step_seconds: of choosing an action and making a step among many environments.
        episode_steps: the usual length of a whole episode; 0 if none has ended.
        is_race: else one trial has all the time.
        is_satisfied: a target is reached, or a callback has asked to stop.
        last_bracket_seconds, futile_brackets: of the last finished one; and how many in a row have improved nothing.
        rules: the scores of the user's rules by their names.
        busy_seconds: the core-seconds of all training and validation.
        work_seconds: the core-seconds of each kind of work.
        is_piloting: the first trial is still to measure the speed, by which `is_race` is decided.
        validated_episodes: the most that any validation was to play.
        is_one_episode: every seed gives the same episode.
        interruption: what has stopped the last call, if that was a signal.
        base_returns: of the controller of `base` in the validation episodes, with its tuned values if it has any.
        is_base_feasible: see `Validated`.
        tuning_steps: of the search for those values, which comes before all trials.
    """

    request: Json
    facts: Json | None
    seconds: float
    used: float = 0.0
    trials: list[TrialRecord] = field(default_factory=list)
    best: int = 0
    finished: bool = False
    slots: int = 1
    speed: float = 0.0
    overhead: float = 0.5
    speed_cores: int = 0
    step_seconds: float = 0.0
    episode_steps: int = 0
    is_race: bool = False
    is_satisfied: bool = False
    best_checkpoint: BestCheckpoint = field(default_factory=BestCheckpoint)
    bracket: Bracket | None = None
    validation: ValidationSet | None = None
    last_bracket_seconds: float = 0.0
    futile_brackets: int = 0
    rules: dict[str, float] = field(default_factory=dict)
    busy_seconds: float = 0.0
    work_seconds: dict[str, float] = field(default_factory=dict)
    is_piloting: bool = False
    validated_episodes: int = 0
    is_one_episode: bool = False
    interruption: str = ""
    base_returns: Returns = field(default_factory=list)
    tuning_steps: int = 0
    is_base_feasible: bool = False

    def add_work(self, kind: str, core_seconds: float) -> None:
        """Account for the time of some work."""
        self.work_seconds[kind] = self.work_seconds.get(kind, 0.0) + core_seconds

    def get_trials(self, numbers: list[int]) -> list[TrialRecord]:
        """Return trials by their numbers."""
        return [self.trials[number - 1] for number in numbers]

    def clear_ending(self) -> None:
        """Let a finished budget go on, also one that has ended early."""
        self.finished = False
        self.futile_brackets = 0

    def record_training(self, event: Trained) -> None:
        """Add a time slice to its trial and to the accounts."""
        trial = self.trials[event.trial - 1]
        trial.allotted += event.wall_seconds
        trial.steps = event.steps
        trial.seconds += event.seconds
        trial.core_seconds += event.cores * event.seconds
        trial.cores = event.cores
        trial.speed = event.speed or trial.speed
        trial.done = event.is_done
        self.is_satisfied |= event.is_satisfied
        self.episode_steps = max(self.episode_steps, event.episode_steps)
        self.busy_seconds += event.cores * event.seconds
        for kind, seconds in event.work_seconds.items():
            self.add_work(kind, seconds)
