"""budget.json: the request of a time budget, its trials, the state of their race, and the time used."""

from __future__ import annotations

import json
import threading
from dataclasses import asdict, dataclass, field
from pathlib import Path

from slipstream.config import arguments
from slipstream.config.facts import Facts
from slipstream.config.files import run_from_dict, run_to_dict, write_file
from slipstream.config.request import Request
from slipstream.config.source_files import relocate_sources
from slipstream.config.values import Json
from slipstream.errors import explain_read_errors
from slipstream.evaluation.validation import ValidationSet
from slipstream.planning.plan import Plan

STORED_CONFIG = "base"  # the key of `Request.config` in a stored budget
FILE = "budget.json"
Returns = list[float | None]  # of the validation episodes in their order; None where the environment has raised
STORED_KEYS = {  # of the fields whose keys in the file differ from their names
    "trials": "attempts",
    "best_checkpoint": "champion",
    "bracket": "heat",
    "last_bracket_seconds": "last_heat_seconds",
    "futile_brackets": "futile_heats",
    "numbers": "members",
    "survivors": "entrants",
}
_writing = threading.Lock()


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

    def __str__(self) -> str:
        return f"trial {self.number}, {self.name}"


@dataclass
class BestCheckpoint:
    """The checkpoint that the directory holds; its trial may have gone on since.

    Attributes:
        core_seconds: of its training.
        summary: its trial's at that time.
        is_delivered: False while its files are being copied.
    """

    returns: Returns = field(default_factory=list)
    core_seconds: float = 0.0
    summary: Json = field(default_factory=dict)
    is_delivered: bool = True


@dataclass
class Bracket:
    """A race of some rounds, at whose end the schedules of its last survivors are complete.

    Attributes:
        end: in seconds of the budget; None: when training ends.
        sizes: the places in each round.
        numbers: of its trials; `survivors` are in the present round, and `waiting` await their time slice.
        round_ends: of the finished rounds, in seconds of the budget.
        first_returns: the best checkpoint's when it began.
    """

    begin: float
    end: float | None
    sizes: list[int]
    numbers: list[int]
    survivors: list[int]
    waiting: list[int]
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
        max_steps: unused; a ledger of version 0.5 has it.
        is_race: else one trial has all the time.
        is_satisfied: a target is reached, or a callback has asked to stop.
        last_bracket_seconds, futile_brackets: of the last finished one; and how many in a row have improved nothing.
        rules: the scores of the user's rules by their names.
        busy_seconds: the core-seconds of all training and validation.
        work_seconds: the core-seconds of each kind of work.
        is_piloting: the first trial is still to measure the speed, by which `is_race` is decided.
        validated_episodes: the most that any validation was to play.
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
    max_steps: int = 0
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

    @classmethod
    def for_plan(cls, plan: Plan, seconds: float) -> Ledger:
        """Begin the ledger of a new budget."""
        request = dict(vars(plan.request))
        config = request.pop("config")
        request[STORED_CONFIG] = config and run_to_dict(config)
        return cls(arguments.encode(request), arguments.encode(plan.facts and asdict(plan.facts)), seconds)

    def restore_inputs(self) -> tuple[Request, Facts | None]:
        """Return the resolver's inputs."""
        request, facts = arguments.decode(self.request), arguments.decode(self.facts)
        config = request[STORED_CONFIG]
        others = {name: value for name, value in request.items() if name != STORED_CONFIG}
        restored = Request(**others, config=config and run_from_dict(config))
        if not facts:
            return restored, None
        return restored, Facts.from_dict(facts)

    def add_work(self, kind: str, core_seconds: float) -> None:
        """Account for the time of some work."""
        self.work_seconds[kind] = self.work_seconds.get(kind, 0.0) + core_seconds

    def get_trials(self, numbers: list[int]) -> list[TrialRecord]:
        """Return trials by their numbers."""
        return [self.trials[number - 1] for number in numbers]

    def can_use_more_time(self) -> bool:
        """Tell whether a trial could go on, which fixed steps, a met target and a callback's stop rule out."""
        has_steps = "total_steps" in self.restore_inputs()[0].stated
        is_open = any(not trial.done for trial in self.trials)
        return is_open and not (has_steps or self.is_satisfied)

    def clear_ending(self) -> None:
        """Let a finished budget go on, also one that has ended early."""
        self.finished = False
        self.futile_brackets = 0

    def write(self, directory: Path) -> None:
        """Write it atomically, from any thread."""
        with _writing:
            write_file(directory / FILE, json.dumps(self, default=_to_stored_keys).encode())


def read_ledger(directory: Path) -> Ledger | None:
    """Return the ledger of the time budget in this directory, if there is one."""
    if not (directory / FILE).is_file():
        return None
    with explain_read_errors(f"{directory / FILE}: damaged"):
        values = relocate_sources(json.loads((directory / FILE).read_bytes()), directory)
        if "champion" not in values:
            from slipstream.compat.budgets import migrate_ledger

            values = migrate_ledger(values)
        values = _from_stored_keys(values)
        values["trials"] = [TrialRecord(**trial) for trial in values["trials"]]
        for name, kind in (("best_checkpoint", BestCheckpoint), ("bracket", Bracket), ("validation", ValidationSet)):
            values[name] = values.get(name) and kind(**_from_stored_keys(values[name]))
        return Ledger(**values)


def _to_stored_keys(record: object) -> Json:
    return {STORED_KEYS.get(name, name): value for name, value in vars(record).items()}


def _from_stored_keys(values: Json) -> Json:
    names = {key: name for name, key in STORED_KEYS.items()}
    return {names.get(key, key): value for key, value in values.items()}
