"""The record of a test: everything that its verdict depends on, as plain data."""

from __future__ import annotations

from dataclasses import dataclass, field
from enum import StrEnum, auto
from typing import Literal

from slipstream.verdict.episode import Json, PlayedEpisode
from slipstream.verdict.metrics import Yardstick
from slipstream.verdict.perturbations import Stress
from slipstream.verdict.statistics.claims import Checks
from slipstream.verdict.statistics.comparison import Comparison
from slipstream.verdict.statistics.matches import Match

Trend = Literal["improving", "level", "falling", "unknown"]
SAME_RETURN = 1e-4  # the relative difference that another CPU's rounding may give


class Role(StrEnum):
    """The part that a player has in a test."""

    FINAL = auto()  # the newest weights, with deterministic actions
    SAMPLED = auto()  # the same with sampled actions
    CLONE = auto()
    PEAK = auto()
    PROOF = auto()  # earlier weights that have beaten the controller of `base`
    CHECKPOINT = auto()
    BASE = auto()
    TUNED = auto()  # that controller with the values of a time budget; an opponent that can be delivered
    AGAINST = auto()
    INIT = auto()
    RANDOM = auto()
    CONSTANT = auto()
    ANCHOR = auto()  # a further opponent in a game, whose match decides nothing


@dataclass(frozen=True)
class PlayerId:
    """The identity of a player. `index` tells those of one role apart, and `name` is only shown."""

    role: Role
    name: str = field(default="", compare=False)
    index: int = 0

    @property
    def is_opponent(self) -> bool:
        """Whether it is a controller or a policy of the user's."""
        return self.role in (Role.BASE, Role.TUNED, Role.AGAINST, Role.INIT)

    @property
    def is_baseline(self) -> bool:
        """Whether it is random play or a constant action."""
        return self.role in (Role.RANDOM, Role.CONSTANT)


FINAL = PlayerId(Role.FINAL)
SAMPLED = PlayerId(Role.SAMPLED)
CLONE = PlayerId(Role.CLONE)
PEAK = PlayerId(Role.PEAK)
PROOF = PlayerId(Role.PROOF)
BASE = PlayerId(Role.BASE)
TUNED = PlayerId(Role.TUNED)
AGAINST = PlayerId(Role.AGAINST)


@dataclass(frozen=True)
class Play:
    """What one player has done. A player that was to play has one even without any episode.

    Attributes:
        error: why it could not play.
        earlier_returns: series of returns in which it may have met catastrophes.
        untested_returns: from training or before it, which stand in for missing episodes and support no claim.
        training_episodes: in the scenarios of training, if a catastrophe had to be explained.
        corrections: see `Verdict`.
        steps: of the training of its weights.
        parameters: its values of those that `tune` names, of which `on_bounds` lie at an end of their range.
        containers: see `Tuning`.
        stressed: what it has done under each stress.
    """

    episodes: list[PlayedEpisode] = field(default_factory=list)
    error: str = ""
    earlier_returns: list[list[float]] = field(default_factory=list)
    untested_returns: list[float] = field(default_factory=list)
    training_episodes: list[PlayedEpisode] = field(default_factory=list)
    corrections: dict[str, tuple[float, float, float]] = field(default_factory=dict)
    steps: int = 0
    is_controller: bool = False
    parameters: Json = field(default_factory=dict)
    on_bounds: tuple[str, ...] = ()
    containers: dict[str, str] = field(default_factory=dict)
    stressed: dict[Stress, Play] = field(default_factory=dict)


@dataclass(frozen=True)
class Conditions:
    """What the evidence of a test belongs to, beside its policy. What only one of two tests knows is no difference.

    Attributes:
        checksums: of the data, the yardstick, and the code of the simulator and of each controller.
        returns: of the controllers in some seeded episodes. They show a change that no checksum covers, as of a file.
        policy_returns: the same of the run's policies, which show a change that the controllers' actions never meet.
    """

    checksums: dict[str, str] = field(default_factory=dict)
    returns: dict[str, float] = field(default_factory=dict)
    policy_returns: dict[str, float] = field(default_factory=dict)

    def agree_with(self, other: Conditions) -> bool:
        """Tell whether the figures of one test hold for the other."""
        if any(other.checksums.get(key, value) != value for key, value in self.checksums.items()):
            return False
        return _are_same_returns(self.returns, other.returns)

    def are_repeated_by(self, other: Conditions) -> bool:
        """Tell the same more strictly. A chaotic plant may fail this, as a network rounds differently in a batch."""
        return self.agree_with(other) and _are_same_returns(self.policy_returns, other.policy_returns)


def _are_same_returns(first: dict[str, float], second: dict[str, float]) -> bool:
    pairs = [(value, second[key]) for key, value in first.items() if key in second]
    tolerance = SAME_RETURN * max((abs(value) for value, _ in pairs), default=0.0)
    return all(abs(value - other) <= tolerance for value, other in pairs)


@dataclass(frozen=True)
class Training:
    """What training has shown, and how it could go on.

    Attributes:
        returns: of its last episodes; `base_returns`: of the controller before it.
        trend, trend_returns, is_unchanged: see `Verdict`.
        failures: the episodes in which the environment has raised.
        extremes, occurred: see `MetricJudge`.
        has_met_target: by the returns of training.
        has_time_limit: its episodes were shorter than those of the test.
        has_test_data: the test has other data.
        has_start: it began from a policy or a controller.
        samples_actions, keeps_best_policy, model_failure: of its kind of learner.
        is_evaluated: during training, so it has kept its best policy.
        race_seconds: of a race that more time would continue; `has_trials`: it was a time budget.
        allows_race, allows_base: a new run would accept `time_budget`, or `base`, beside this one's options.
        needs_policy_format: the default format of an export would not work.
    """

    returns: list[float] = field(default_factory=list)
    base_returns: list[float] = field(default_factory=list)
    trend: Trend = "unknown"
    trend_returns: tuple[float, ...] = ()
    is_unchanged: bool = False
    failures: int = 0
    extremes: Json = field(default_factory=dict)
    occurred: tuple[str, ...] = ()
    has_met_target: bool = False
    has_time_limit: bool = False
    has_test_data: bool = False
    has_start: bool = False
    samples_actions: bool = True
    keeps_best_policy: bool = False
    model_failure: str = ""
    is_evaluated: bool = False
    is_external: bool = False
    race_seconds: int = 0
    has_trials: bool = False
    allows_race: bool = True
    allows_base: bool = True
    needs_policy_format: bool = False


@dataclass(frozen=True)
class Labels:
    """What a verdict only shows; most are as in `Verdict`.

    Attributes:
        directory, checkpoint: the run, and its newest checkpoint within it.
        objects: those that a call must be given again, by their keywords.
        is_python: advice is given as calls.
        actuators: the names of those whose travel is shown.
        reads_environment: a controller does, and so escapes the noise.
        has_mixed_strategy: the policy of a game samples its moves.
    """

    directory: str = ""
    checkpoint: str = ""
    objects: dict[str, str] = field(default_factory=dict)
    is_python: bool = False
    reason: str = ""
    first_error: str = ""
    form: str = ""
    lacks_rule: bool = False
    env_kwargs: dict[str, str] = field(default_factory=dict)
    seed: int | None = None
    first_position: int = 0
    split: str = ""
    choice_split: str = ""
    leaked_scenario: str = ""
    tunable: tuple[str, ...] = ()
    races_gains: bool = False
    actuators: tuple[str, ...] = ()
    reads_environment: bool = False
    has_mixed_strategy: bool = False
    assumes_one_team: bool = False
    planned: int = 0


@dataclass(frozen=True)
class TestRecord:
    """One test of a run, or the attempt of one.

    Attributes:
        plays: by their players, with the user's most important one before the others.
        state: `played`, or why it has no episodes. The environment has `failed`, or the options were `refused`.
            `self-play`: a game has had no match, and the returns of its training say nothing.
        chosen: the run's policy, if it was chosen before the episodes were complete.
        better_checkpoint: one that a validation has found.
        weights: the checksum of the newest ones; `tuned_weights`: that of the tuned controller's values.
        scenarios: the checksum of each, without its name and its seed. Without a list there is one.
        has_list: the user has given scenarios.
        has_no_end: the control experiment has not seen the end of an episode.
        lacks_training_episodes: the time did not allow all of `Play.training_episodes`.
        absent_controller: see `MetricJudge`.
        robust: the ranges from which its episodes have drawn their perturbations.
        stresses: those that a policy meets once it may win, or meets its limits without an opponent.
        suspects: further sizes within the ranges of `robust`, at which only the limits are in question.
        matches: by their opponents, where agents compete. The plays then have no episodes.
    """

    __test__ = False  # for pytest

    plays: dict[PlayerId, Play]
    checks: Checks = field(default_factory=Checks)
    yardstick: Yardstick = field(default_factory=Yardstick)
    state: Literal["played", "skipped", "failed", "refused", "self-play", "untrained"] = "played"
    chosen: PlayerId | None = None
    better_checkpoint: Comparison | None = None
    weights: str = ""
    conditions: Conditions = field(default_factory=Conditions)
    scenarios: tuple[str, ...] = ("",)
    has_list: bool = False
    has_no_end: bool = False
    lacks_training_episodes: bool = False
    absent_controller: str = ""
    training: Training = field(default_factory=Training)
    labels: Labels = field(default_factory=Labels)
    tuned_weights: str = ""
    robust: dict[str, list[float]] = field(default_factory=dict)
    stresses: tuple[Stress, ...] = ()
    matches: dict[PlayerId, Match] = field(default_factory=dict)
    suspects: tuple[Stress, ...] = ()

    def count_episodes(self) -> int:
        """Count those of the run's policy; in a game, those of its first match."""
        games = (2 * len(match.pairs) for match in self.matches.values())
        return next(games, len(self.plays[self.chosen or FINAL].episodes))

    def is_tuned_controller(self, player: PlayerId) -> bool:
        """Tell whether one of the run's policies is the controller with other values."""
        return player == TUNED or self.labels.form == "parameters"

    @property
    def opponents(self) -> list[PlayerId]:
        """The user's players, whether or not they have played."""
        return [player for player in self.plays if player.is_opponent]
