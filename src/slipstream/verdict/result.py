"""The verdict of a run."""

from __future__ import annotations

from dataclasses import asdict, dataclass, field

from slipstream import plugins
from slipstream.display import show_briefly
from slipstream.verdict.decision import DeliveredPolicy, NextStep, StressResult, Word
from slipstream.verdict.episode import Json
from slipstream.verdict.record import Trend
from slipstream.verdict.sentences import describe_verdict
from slipstream.verdict.staging import Order
from slipstream.verdict.statistics.comparison import Comparison
from slipstream.verdict.statistics.estimate import Rate
from slipstream.verdict.statistics.metric_results import MetricResult
from slipstream.verdict.stored_form import decode, encode
from slipstream.verdict.tuning import (
    Tuning,
    restore_containers,
)


@dataclass(frozen=True)
class Verdict:
    """The measured quality of a run's policy; `print` shows its outcome, and then the figures.

    Attributes:
        outcome: `won`, `lost` or `undecided`, said of the learned policy; `outcome_reason` says why.
        delivery: the `final` weights, the `clone`, the `peak`, an earlier `proof`, or the `controller`; `tuned` if a
            time budget delivers the tuned controller instead of its network.
        mean: the mean return; None if there is none to report.
        margin: the distance to the farther end of its 95 % interval, `low` to `high`; None for too few episodes.
        episodes: those in the mean: without repeats, and without those that have failed.
        fresh: the episodes were played after training. Otherwise they are the last of training, for the `reason`.
        deterministic: whether the policy takes its deterministic action by default.
        deterministic_mean, sampled_mean: the mean return of each kind of action, if it was played.
        cut_at: the steps after which some episodes were truncated; 0 if all ended by themselves.
        comparisons: with the user's players (`against`, `init`), random play, and the best of a few constant actions.
        unmeasured: the players that have no return, with the reason unless it is a lack of time.
        trend: the trend of the training return: `improving`, `level`, `falling` or `unknown`.
        trend_returns: the mean training return in the third and in the last quarter of the steps.
        delivers_clone: RL has made the clone of `init` worse, so the clone is the run's policy.
        peak_steps: likewise the steps of `checkpoints/peak`, if RL has made that policy worse; else 0.
        advice: what to do next; `next_step` is its main part.
        next_steps: the same as data, each with its `reason`, and with a `command` and `options` if there is one.
        played, distinct: all fresh episodes of the policy, and those that differ from each other.
        order: what decides an episode: `seeded`, `in order` (the episodes before it), or `unseeded`.
        failures: the fresh episodes in which the environment has raised; `first_error` says what.
        training_failures: such episodes of training, where the verdict is from training.
        successes: the episodes with `is_success` in `info`, if the environment has that key.
        worst_return, worst_seed: the worst episode, and the seed of its `reset` if that repeats it.
        catastrophe: the worst rare return of training or evaluation, for which the interval is widened.
        training_mean: the mean of the last training episodes, if the policy is far below it on the test data, or
            without such data, if fresh episodes with the same noise are far from it.
        better_checkpoint: a policy of the run that is better than the delivered one.
        env_kwargs: the arguments, as text, in which the environment differed from that of training.
        lacks_rule: the user has given no controller to compare with.
        is_unchanged: training has changed no weight.
        rules: the names of the user's own players, and `clipped` those whose actions have exceeded the bounds.
        base, form: the name of the controller of `base`, and the form of its correction.
        beats_base: the learned policy has won its paired test. Otherwise that controller is the run's policy.
        base_mean, learned_mean: the returns of both, if the controller is delivered after such a test.
        corrections: the minimum, mean and maximum by which the learned policy has changed each number.
        seed, first_position: decide the scenarios; the latter in an environment that walks through its data.
        remedy: what the control experiment has found, and how the test has been made fair; empty if nothing.
        is_incomplete: the test against the user's own players lacked time; `slipstream judge` completes it.
        proven_steps: those of a policy that has won an earlier test, if the figures are of it; else 0. It stays
            delivered if `beats_base`, and otherwise its proof is withdrawn.
        is_suspended: that proof does not hold for today's conditions, and the next test plays it again.
        seeds: of `reset` in the episodes of `mean`, if they repeat them; a deployment can be checked on these.
        metrics: those of the learned policy by their names, beside the controller's.
        feasible: whether the learned policy is shown to meet every constraint; None without any.
        infeasible_players: those of the `comparisons` that are shown to violate a constraint.
        scenarios: a row for each of the user's scenarios and each player; `pandas.DataFrame` takes them.
        split, choice_split: the lists of scenarios that the test and the choices have played; empty for none.
        listed: the length of the test's list, if it has several scenarios.
        worst_scenario: the name of that of `worst_return`.
        leaked_scenario: one of the test that another list has too.
        intervals: the mean return and its 95 % interval, of the learned `policy` and of each of the user's players.
        target: the run's `target_return`.
        test_number: among the run's tests of the same data. A later one needs more evidence.
        horizon: the steps of each episode for which the claims hold; 0 if all have ended by themselves.
        declared_horizon: the `evaluate_time_limit` of the test.
        unproven_players: the baselines that are not shown to meet the limits, nor to violate one.
        averaged_scenarios: their number, if the list repeats them with other seeds; else 0.
        tuning: the old and the new values of `tune`, and what a network adds; `parameters` has those to install.
        tunable: the controller's numeric arguments, in a run without `tune`.
        robust: the ranges from which the episodes have drawn their perturbations.
        stresses: the results of the stress test; with `robust`, those on the unchanged plant and at the ends of the
            ranges. `stress_note` says more, and how to go on.
        travel: the mean sum of |change of the action| in an episode, of the learned policy and of the user's first
            player, by the names of the actuators.
    """

    mean: float | None = None
    margin: float | None = None
    episodes: int = 0
    fresh: bool = False
    reason: str = ""
    deterministic: bool = True
    deterministic_mean: float | None = None
    sampled_mean: float | None = None
    cut_at: int = 0
    comparisons: tuple[Comparison, ...] = ()
    unmeasured: tuple[str, ...] = ()
    trend: Trend = "unknown"
    delivers_clone: bool = False
    advice: str = ""
    low: float | None = None
    high: float | None = None
    trend_returns: tuple[float, ...] = ()
    played: int = 0
    distinct: int = 0
    order: Order = "seeded"
    failures: Rate | None = None
    first_error: str = ""
    training_failures: int = 0
    successes: Rate | None = None
    worst_return: float | None = None
    worst_seed: int | None = None
    catastrophe: float | None = None
    training_mean: float | None = None
    better_checkpoint: Comparison | None = None
    env_kwargs: dict[str, str] = field(default_factory=dict, hash=False)
    lacks_rule: bool = False
    peak_steps: int = 0
    is_unchanged: bool = False
    rules: tuple[str, ...] = ()
    clipped: tuple[str, ...] = ()
    base: str = ""
    form: str = ""
    beats_base: bool = False
    base_mean: float | None = None
    learned_mean: float | None = None
    corrections: dict[str, tuple[float, float, float]] = field(default_factory=dict, hash=False)
    seed: int | None = None
    first_position: int = 0
    remedy: str = ""
    is_incomplete: bool = False
    proven_steps: int = 0
    seeds: tuple[int, ...] = field(default=(), repr=False)
    metrics: dict[str, MetricResult] = field(default_factory=dict, hash=False)
    feasible: bool | None = None
    infeasible_players: tuple[str, ...] = ()
    scenarios: list[Json] = field(default_factory=list, hash=False, repr=False)
    split: str = ""
    choice_split: str = ""
    listed: int = 0
    worst_scenario: str = ""
    leaked_scenario: str = ""
    intervals: dict[str, list[float | None]] = field(default_factory=dict, hash=False, repr=False)
    target: float | None = None
    outcome: Word = "undecided"
    outcome_reason: str = "the policy was not tested"
    delivery: DeliveredPolicy = "final"
    next_steps: tuple[NextStep, ...] = field(default=(), repr=False)
    next_step: str = field(default="", repr=False)
    is_suspended: bool = False
    test_number: int = 1
    horizon: int = 0
    declared_horizon: int = 0
    unproven_players: tuple[str, ...] = ()
    averaged_scenarios: int = 0
    tuning: Tuning | None = None
    tunable: tuple[str, ...] = ()
    robust: dict[str, list[float]] = field(default_factory=dict, hash=False)
    stresses: tuple[StressResult, ...] = ()
    stress_note: str = field(default="", repr=False)
    travel: dict[str, tuple[float, float]] = field(default_factory=dict, hash=False)

    _repr_pretty_ = show_briefly

    @property
    def delivers_base(self) -> bool:
        """Whether the run's policy is the unchanged controller of `base`."""
        return bool(self.base) and not self.beats_base

    @property
    def parameters(self) -> Json:
        """The values for your controller by the names of `tune`: the tuned ones if they have won, and else its own."""
        tuning = self.tuning or Tuning()
        return restore_containers(tuning.to_install, tuning.containers)

    @property
    def is_of_tuned_controller(self) -> bool:
        """Whether its figures are of the controller with other values, and of no network."""
        return self.delivery == "tuned" or self.form == "parameters"

    @property
    def overfits(self) -> bool:
        """Whether the learned policy does far worse on the test data than in training."""
        return (bool(self.env_kwargs) or self.split in ("validation", "test")) and self.training_mean is not None

    @property
    def is_one_episode(self) -> bool:
        """Whether all fresh episodes were the same one, whatever their seeds."""
        return self.episodes == self.distinct == 1 < self.played

    def to_dict(self) -> Json:
        """Return it as JSON holds it, with its `lines`."""
        plain = {name: list(value) if isinstance(value, tuple) else value for name, value in asdict(self).items()}
        plain["corrections"] = {name: list(figures) for name, figures in self.corrections.items()}
        plain["travel"] = {name: list(figures) for name, figures in self.travel.items()}
        plain["next_steps"] = [encode(vars(step)) for step in self.next_steps]
        if self.tuning is not None:
            plain |= {"tuning": encode(self.tuning), "parameters": self.tuning.to_install}
        return plain | {"lines": str(self).splitlines()}

    @classmethod
    def from_dict(cls, values: Json) -> Verdict:
        """Read what `to_dict` of this or an earlier version has returned."""
        verdict = decode(cls, values)
        if "outcome" not in values:
            verdict = plugins.load_module("former_names", "verdicts").add_decision(verdict)
        return verdict

    def __str__(self) -> str:
        return describe_verdict(self)
