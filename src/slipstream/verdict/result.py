"""The verdict of a run, and its wording."""

from __future__ import annotations

import math
from collections.abc import Sequence
from dataclasses import asdict, dataclass, field, replace

from slipstream.digits import format_figure
from slipstream.display import show_briefly
from slipstream.migrations import FORMAT, lift_values
from slipstream.verdict.decision import DeliveredPolicy, NextStep, StressResult, Word
from slipstream.verdict.episode import Json
from slipstream.verdict.perturbations import describe_ranges
from slipstream.verdict.record import Trend
from slipstream.verdict.rows import Level, Row, join_paragraphs, make_caution
from slipstream.verdict.staging import Order
from slipstream.verdict.statistics.comparison import ONE_EPISODE, Comparison
from slipstream.verdict.statistics.estimate import Rate, describe_interval, describe_seed
from slipstream.verdict.statistics.intervals import allot_tail
from slipstream.verdict.statistics.matches import MatchResult
from slipstream.verdict.statistics.metric_results import MetricResult
from slipstream.verdict.stored_form import decode, encode
from slipstream.verdict.stresses import describe_stresses
from slipstream.verdict.travel import describe_travel
from slipstream.verdict.tuning import (
    TUNED_NAME,
    Tuning,
    describe_network,
    describe_values,
    restore_containers,
    suggest_tuning,
)

TRENDS = {
    "improving": "The return of training was still improving",
    "level": "The return of training showed no clear change at the end",
    "falling": "The return of training was falling at the end",
    "unknown": "The run was too short to show a trend",
}
ORDERS = {
    "seeded": "",
    "in order": "The seed does not determine an episode, so each player met the first ones of a new environment.",
    "unseeded": "The seed does not determine an episode, so the players' episodes are not paired.",
}
HOW_TO_ADD_A_RULE = "`--against FILE.py:NAME` (against=) compares it with your own controller"
UNCHANGED = "Nothing was learned: the weights are unchanged since the start of the run."
ONE_TEAM_ASSUMED = "The agents' returns are summed as those of one team; if they compete, give `--teams` (teams=)."
MAX_SHOWN_CORRECTIONS = 3
FEW_DISTINCT = 0.5  # of the episodes, below which the repeats are worth a sentence
NOTABLE_ASYMMETRY = 1.2  # the ratio of an interval's two sides from which both ends are shown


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
            ranges. They are of its limits, and against the first of the `rules`. `stress_note` says how to go on.
        further_stresses: the same against each further player that it has beaten, by their names.
        travel: the mean sum of |change of the action| in an episode, of the learned policy and of the user's first
            player, by the names of the actuators.
        matches: the result against each opponent, where agents compete; `mean` is then that of the first match.
        assumes_one_team: the agents were judged by the sum of their returns, as `teams` is not known.
        learned_catastrophe: the `catastrophe` of the learned policy, if the controller is delivered.
        planned: the scenarios that the test was to play, if the limit of time has stopped it before them; else 0.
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
    matches: tuple[MatchResult, ...] = ()
    assumes_one_team: bool = False
    learned_catastrophe: float | None = None
    planned: int = 0
    further_stresses: dict[str, tuple[StressResult, ...]] = field(default_factory=dict, hash=False)

    _repr_pretty_ = show_briefly

    @property
    def stresses_by_opponent(self) -> dict[str, tuple[StressResult, ...]]:
        """All results of the stress test. Without an opponent, those of the limits have the empty name."""
        return {next(iter(self.rules), ""): self.stresses} | self.further_stresses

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
        plain["further_stresses"] = {name: list(map(asdict, own)) for name, own in self.further_stresses.items()}
        plain["next_steps"] = [encode(vars(step)) for step in self.next_steps]
        if self.tuning is not None:
            plain |= {"tuning": encode(self.tuning), "parameters": self.tuning.to_install}
        return plain | {"lines": str(self).splitlines(), "format": FORMAT}

    @classmethod
    def from_dict(cls, values: Json) -> Verdict:
        """Read what `to_dict` has returned."""
        return decode(cls, lift_values("verdict", values, "the verdict"))

    def __str__(self) -> str:
        return "\n".join(join_paragraphs(list_rows(self)))


def list_rows(verdict: Verdict) -> list[Row]:
    """List all that a verdict says, in the order of `print`."""
    outcome = state_outcome(verdict)
    rows = [Row("outcome", Level.OUTCOME, outcome, outcome), make_caution("limits", describe_infeasibility(verdict))]
    rows += _list_base_rows(verdict) if verdict.delivers_base else _list_policy_rows(verdict)
    rows += [make_caution("risks", describe_repeats(verdict)), make_caution("risks", describe_gap_to_training(verdict))]
    for name, result in label_metrics(verdict).items():
        rows.append(Row("metric", Level.FIGURE, f"{name}: {result}", f"{name}: {result}"))
    rows.append(make_caution("evidence", describe_yardstick(verdict)))
    for label, text in list_plant_rows(verdict) + list_tuning_rows(verdict):
        rows.append(Row(label, Level.FIGURE, f"{label.capitalize()}: {text}.", text))
    if verdict.is_unchanged and not verdict.delivers_base:
        rows.append(make_caution("next", UNCHANGED))
    elif verdict.mean is not None and not (verdict.delivers_base or verdict.matches):
        rows.append(Row("next", Level.DETAIL, _describe_trend(verdict)))
    rows.append(Row("next", Level.FIGURE, verdict.advice, verdict.next_step))
    return [row for row in rows if row.text or row.short]


def _list_policy_rows(verdict: Verdict) -> list[Row]:
    """List the figures and the risks of a policy that is delivered."""
    missing = _make_missing_row(verdict)
    if verdict.matches:
        rows = [Row("match", Level.FIGURE, f"The policy is {match}.", str(match)) for match in verdict.matches]
    elif verdict.mean is None:
        text = f"The policy was not measured, as {verdict.reason}."
        rows = [Row("return", Level.FIGURE, text, _summarize_return(verdict))]
        missing = missing._replace(text="")
    else:
        rows = [
            Row("return", Level.DETAIL, _describe_defeat(verdict)),
            Row("return", Level.FIGURE, describe_return(verdict, verdict.mean), _summarize_return(verdict)),
            Row("compared", Level.FIGURE, describe_comparisons(verdict), _summarize_comparisons(verdict)),
        ]
    has_failures = (verdict.failures and verdict.failures.count) or verdict.training_failures
    is_risky = bool(verdict.catastrophe is not None or verdict.successes or has_failures)
    rows += [missing, make_caution("compared", describe_clipping(verdict))]
    for text, is_caution in (
        (describe_corrections(verdict), verdict.form == "input"),
        (describe_risks(verdict), is_risky),
    ):
        rows.append(make_caution("risks", text) if is_caution else Row("risks", Level.DETAIL, text))
    return rows


def _make_missing_row(verdict: Verdict) -> Row:
    """The ending says nothing of the baselines' weakness."""
    short = describe_missing_players(replace(verdict, comparisons=()))
    return Row("compared", Level.CAUTION, describe_missing_players(verdict), short)


def state_outcome(verdict: Verdict) -> str:
    """Give the first line of a verdict."""
    return f"{verdict.outcome.capitalize()}: {verdict.outcome_reason}."


def list_plant_rows(verdict: Verdict) -> list[tuple[str, str]]:
    """List what matters at a real plant, with labels: the perturbations, and the wear of the actuators."""
    stresses = describe_stresses(verdict.stresses_by_opponent, has_limits=verdict.feasible is not None)
    rows = [
        ("robust", describe_ranges(verdict.robust) if verdict.fresh else ""),
        ("stress", "; ".join(filter(None, [stresses, verdict.stress_note]))),
        ("travel", "" if verdict.delivers_base else describe_travel(verdict.travel)),
    ]
    return [(label, text) for label, text in rows if text]


def list_tuning_rows(verdict: Verdict) -> list[tuple[str, str]]:
    """List what there is to say of the controller's parameters, with labels."""
    rows = [("hint", suggest_tuning(verdict.tunable))]
    if verdict.tuning is not None:
        rows = [("tuned", describe_values(verdict.tuning)), ("network", describe_network(verdict.tuning))]
    return [(label, text) for label, text in rows if text]


def name_learned_policy(verdict: Verdict) -> str:
    """Name what has challenged the controller."""
    return TUNED_NAME if verdict.is_of_tuned_controller else "the learned policy"


def describe_lost_proof(verdict: Verdict) -> str:
    """Say what has become of an earlier winner, where the controller is delivered."""
    if not verdict.proven_steps:
        return ""
    policy = f"The policy of step {verdict.proven_steps:,}"
    if verdict.is_suspended:
        return f"{policy} won before the simulator, a controller, the data or a limit changed, and must win again."
    return f"{policy} has lost its proof in this test."


def label_metrics(verdict: Verdict) -> dict[str, MetricResult]:
    """Name each metric, with its owner where the controller is delivered."""
    owner = f" of {name_learned_policy(verdict)}" if verdict.delivers_base else ""
    return {name + owner: result for name, result in verdict.metrics.items()}


def describe_infeasibility(verdict: Verdict) -> str:
    """Say who violates a limit."""
    shown = (verdict.base,) if verdict.delivers_base else verdict.rules
    rules = " and ".join(name for name in shown if name in verdict.infeasible_players)
    if verdict.feasible:
        return f"The policy is feasible, whereas {rules} violates a limit." if rules else ""
    if verdict.feasible is None:
        return ""
    unmet = [
        f"the limit of {name} is {each.status}"
        for name, each in verdict.metrics.items()
        if each.limit and not each.feasible
    ]
    text = f"No feasible policy was found: {', and '.join(unmet) or 'the limits were not tested'}."
    return f"{text} {rules[0].upper()}{rules[1:]} violates a limit." if rules else text


def describe_yardstick(verdict: Verdict) -> str:
    """Say how the evidence was counted, which lists were missing, and what a limit does not promise."""
    sentences = [ONE_TEAM_ASSUMED] if verdict.assumes_one_team else []
    if verdict.planned:
        sentences.append(f"The limit of time stopped the test after {verdict.played} of {verdict.planned} scenarios.")
    if verdict.horizon and not verdict.declared_horizon:
        sentences.append("Episodes have not ended, and their later steps are untested; see evaluate_time_limit.")
    if verdict.test_number > 1:
        level = f"{100 - 200 * allot_tail(verdict.test_number):.4g} %"
        sentences.append(
            f"The run has had {verdict.test_number} tests of these data, so a win needs a {level} interval."
        )
    if verdict.averaged_scenarios:
        sentences.append(f"Repeats of a scenario are averaged, so the list counts as {verdict.averaged_scenarios}.")
    if verdict.split in ("train", "validation"):
        sentences.append(
            f"There is no test list, so these figures are of the {verdict.split} scenarios, which flatter it."
        )
    if verdict.split and verdict.choice_split != "validation":
        sentences.append("There is no validation list, so every choice used the training data.")
    if verdict.leaked_scenario:
        sentences.append(
            f"The test shares scenarios such as {verdict.leaked_scenario!r} with another list, which flatters it."
        )
    if verdict.feasible:
        sentences.append("A limit on the mean is no guarantee for one episode.")
    return join_sentences(*sentences)


def join_sentences(*sentences: str) -> str:
    """Join those that are not empty."""
    return " ".join(filter(None, sentences))


def get_base_comparison(verdict: Verdict) -> Comparison:
    """Return the comparison with the controller of `base`."""
    return next(other for other in verdict.comparisons if other.name == verdict.base)


def _list_base_rows(verdict: Verdict) -> list[Row]:
    """List the figures and the risks of a run that delivers its controller."""
    kind = "policy" if verdict.feasible is None else "feasible policy"
    kind = f"robust {kind}" if verdict.robust else kind
    when = " under today's conditions" if verdict.is_suspended else ""
    first = f"{verdict.base[0].upper()}{verdict.base[1:]} is delivered unchanged, as no {kind} has beaten it{when}."
    if any(each.name == verdict.base and each.is_won for each in verdict.comparisons):
        first = f"{verdict.base[0].upper()}{verdict.base[1:]} is delivered unchanged, as only a win replaces it."
    first = join_sentences(first, describe_lost_proof(verdict))
    if verdict.base_mean is None:
        reason = verdict.reason or "; ".join(verdict.unmeasured)
        second = f"The learned policy was not compared with it{', as' if verdict.reason else ':'} {reason}."
        rest = [_make_missing_row(verdict)._replace(text="")]
    else:
        other = get_base_comparison(verdict)
        interval = "" if verdict.is_one_episode else describe_interval(other.low, other.high)
        difference = ", ".join(filter(None, [format_figure(other.difference), interval]))
        second = (
            f"The controller returns {describe_mean(verdict, verdict.base_mean)}, and {name_learned_policy(verdict)} "
            f"{format_figure(verdict.learned_mean or 0.0)}. The difference in {describe_fresh_episodes(verdict)} is "
            f"{difference}."
        )
        if other.withheld:
            second += f" That decides nothing, as {other.withheld}."
        others = replace(verdict, comparisons=tuple(each for each in verdict.comparisons if each is not other))
        rest = [
            make_caution("compared", describe_doubted_lead(verdict)),
            Row("compared", Level.DETAIL, describe_comparisons(others, "The learned policy")),
            _make_missing_row(verdict),
        ]
    delivery = join_sentences("The controller is delivered unchanged.", describe_lost_proof(verdict))
    return [
        Row("delivery", Level.CAUTION, first, delivery),
        Row("return", Level.FIGURE, "", _summarize_return(verdict)),
        Row("compared", Level.FIGURE, second, _summarize_comparisons(verdict)),
        *rest,
        make_caution("compared", describe_clipping(verdict)),
        make_caution("risks", describe_failures(verdict)),
    ]


def _summarize_return(verdict: Verdict) -> str:
    mean = verdict.base_mean if verdict.delivers_base else verdict.mean
    if mean is None:
        return f"not measured, as {verdict.reason}" if verdict.reason else "not measured"
    is_earlier_policy = verdict.delivers_clone or verdict.peak_steps or verdict.proven_steps
    if not verdict.delivers_base and (is_earlier_policy or not verdict.fresh):
        return describe_return(verdict, mean)
    actions = "" if verdict.deterministic or verdict.delivers_base else ", with sampled actions"
    return f"{describe_mean(verdict, mean)} in {describe_fresh_episodes(verdict)}{actions}"


def _summarize_comparisons(verdict: Verdict) -> str:
    """Name the user's own players, and the baselines only if there is none or the policy has not beaten them."""
    if not verdict.delivers_base:
        shown = [other for other in verdict.comparisons if other.name in verdict.rules or other.outcome != "better"]
        return ". ".join(_list_relations(verdict, shown or verdict.comparisons, ""))
    if verdict.learned_mean is None:
        return ""
    has_two_rivals = verdict.tuning is not None and verdict.tuning.network is not None
    rivals = "both it and the tuned controller" if has_two_rivals else "it"
    text = f"{name_learned_policy(verdict)} ({format_figure(verdict.learned_mean)}) has not beaten {rivals}"
    if verdict.robust:
        text += " robustly"
    if verdict.feasible is False:
        text += " within the limits"
    other = get_base_comparison(verdict)
    if other.withheld:
        text += f", as {other.withheld}"
    elif not verdict.is_one_episode and (interval := describe_interval(other.low, other.high)):
        text += f"; its lead over the controller is {format_figure(other.difference)} ({interval})"
    return text


def describe_doubted_lead(verdict: Verdict) -> str:
    """Name the catastrophe of a learned policy whose lead over the delivered controller is not significant."""
    if verdict.learned_catastrophe is None:
        return ""
    other = get_base_comparison(verdict)
    if other.difference <= 0 or other.outcome == "better" or other.withheld:
        return ""
    lowest = format_figure(verdict.learned_catastrophe)
    return (
        f"An episode of training or evaluation has returned {lowest}, and the test allows for such rare returns "
        "unless the controller shares them."
    )


def _describe_defeat(verdict: Verdict) -> str:
    lost = [other for other in verdict.comparisons if other.name in verdict.rules and other.outcome == "worse"]
    if not lost or (verdict.feasible and lost[0].name in verdict.infeasible_players):
        return ""
    how = ": every episode is worse than all of that player's" if lost[0].is_separated else ""
    return f"The policy loses to {lost[0].name}{how}."


def describe_clipping(verdict: Verdict) -> str:
    """Name the players whose actions were clipped."""
    return join_sentences(*(f"Actions of {name} exceeded the bounds, and were clipped." for name in verdict.clipped))


def describe_corrections(verdict: Verdict) -> str:
    """Say by how much the policy changes its controller."""
    shown = list(verdict.corrections.items())[:MAX_SHOWN_CORRECTIONS]
    if not shown:
        return ""
    has_choices = verdict.form == "output" and not verdict.travel
    if has_choices and all({low, high} <= {0.0, 1.0} for _, (low, _, high) in shown):
        fraction = sum(mean for _, mean, _ in verdict.corrections.values()) / len(verdict.corrections)
        return f"It overrules {100 * fraction:.2g} % of the controller's choices."
    ranges = ", ".join(f"{name} by {low:+.3g} to {high:+.3g}" for name, (low, _, high) in shown)
    if len(verdict.corrections) > len(shown):
        ranges += ", and others by less"
    if verdict.form == "input":
        return f"It shifts what the controller observes, which can defeat a safety check there: {ranges}."
    return f"It corrects {ranges}."


def _count_episodes(count: int, kind: str = "") -> str:
    return join_sentences(str(count), kind, "episode" if count == 1 else "episodes")


def _has_few_distinct(verdict: Verdict) -> bool:
    return 0 < verdict.distinct < FEW_DISTINCT * verdict.episodes


def describe_mean(verdict: Verdict, mean: float) -> str:
    """Give a mean with its interval."""
    text = format_figure(mean)
    if verdict.low is not None and verdict.high is not None:
        sides = sorted([mean - verdict.low, verdict.high - mean])
        if sides[1] > NOTABLE_ASYMMETRY * sides[0] and not math.isclose(verdict.low, verdict.high):
            return f"{text} ({describe_interval(verdict.low, verdict.high)})"
    if verdict.margin is None:
        return text
    return f"{text} +/- {format_figure(verdict.margin)}"


def describe_return(verdict: Verdict, mean: float) -> str:
    """Give the delivered policy's return in a sentence."""
    value = describe_mean(verdict, mean)
    if not verdict.fresh and verdict.delivers_clone:
        where = f"{_count_episodes(verdict.episodes)} of cloning, with exploration"
        after_rl = format_figure(verdict.sampled_mean or 0.0)
        return f"The clone is delivered: it returns {value} in {where}, and after RL {after_rl}."
    if not verdict.fresh:
        return (
            f"The last {_count_episodes(verdict.episodes, 'training')} returned {value}, with exploration. The final "
            f"policy was not evaluated, as {verdict.reason}."
        )
    where = describe_fresh_episodes(verdict)
    if verdict.proven_steps:
        newer = "The newer policy has not had a whole test."
        if verdict.deterministic_mean is not None:
            newer = f"The newer policy returns {format_figure(verdict.deterministic_mean)}, and has not beaten it."
        return f"The policy of step {verdict.proven_steps:,} stays delivered: it returns {value} in {where}. {newer}"
    if verdict.delivers_clone and verdict.deterministic_mean is None:
        return f"The clone is delivered: it returns {value} in {where}, and after RL every episode fails."
    other_mean = format_figure(verdict.deterministic_mean or 0.0)
    if verdict.delivers_clone:
        return f"The clone is delivered: it returns {value} in {where}, and after RL {other_mean}."
    if verdict.peak_steps:
        subject = f"The policy of step {verdict.peak_steps:,} is delivered"
        return f"{subject}: it returns {value} in {where}, and the final one {other_mean}."
    if verdict.is_of_tuned_controller:
        return f"The tuned controller returns {value} in {where}."
    if verdict.deterministic:
        return f"The policy returns {value} in {where} with deterministic actions."
    if verdict.split == "test" or verdict.feasible is not None:
        reason = "as those were better" if verdict.feasible is None else "as those were better within the limits"
        return f"The policy returns {value} in {where} with sampled actions, {reason} when it was chosen."
    return f"The policy returns {value} in {where} and samples its actions, as deterministic ones return {other_mean}."


def describe_fresh_episodes(verdict: Verdict) -> str:
    """Say which episodes were played."""
    kind = "fresh"
    if verdict.failures is not None and verdict.failures.count:
        kind = "completed"
    elif verdict.is_one_episode or _has_few_distinct(verdict):
        kind = ""
    elif verdict.played > verdict.episodes:
        kind = "distinct"
    notes = [f"{name}={value}" for name, value in verdict.env_kwargs.items()]
    if verdict.first_position:
        notes.append(f"after the {verdict.first_position} of validation")
    if verdict.robust:
        notes.append("perturbed")
    if verdict.cut_at:
        notes.append(f"cut at {verdict.cut_at:,} steps")
    text = _count_episodes(verdict.episodes, kind)
    if verdict.listed:
        text = f"the {verdict.listed} {verdict.split} scenarios"
        if verdict.episodes < verdict.listed and not verdict.is_one_episode:
            text = f"{verdict.episodes} of {text}"
    elif verdict.split:
        text += f" of the {verdict.split} scenario"
    return f"{text} ({', '.join(notes)})" if notes else text


def _describe_player(other: Comparison, verdict: Verdict) -> str:
    failures = f"; {other.failures} of its episodes failed" if other.failures else ""
    limits = "; infeasible" if other.name in verdict.infeasible_players else ""
    if other.name in verdict.unproven_players:
        limits = "; not shown to be feasible"
    when = " in an earlier test" if other.is_earlier else ""
    return f"{other.name} ({format_figure(other.mean)}{when}{failures}{limits})"


def describe_comparisons(verdict: Verdict, subject: str = "That") -> str:
    """Give the outcome against each player."""
    return " ".join(f"{sentence}." for sentence in _list_relations(verdict, verdict.comparisons, f"{subject} is "))


def _list_relations(verdict: Verdict, comparisons: Sequence[Comparison], opening: str) -> list[str]:
    """List sentences without their full stops. That of the decided comparisons begins with `opening`."""
    by_relation: dict[str, list[str]] = {}
    by_reason: dict[str, list[str]] = {}
    for other in sorted(comparisons, key=lambda other: other.outcome, reverse=True):
        if other.withheld:
            by_reason.setdefault(other.withheld, []).append(_describe_player(other, verdict))
        else:
            by_relation.setdefault(other.relation, []).append(_describe_player(other, verdict))
    sentences = []
    if by_relation:
        clauses = [f"{relation} {' and '.join(names)}" for relation, names in by_relation.items()]
        sentences.append(opening + ", and ".join(clauses))
    for reason, names in by_reason.items():
        if reason == ONE_EPISODE:
            sentences.append(f"In this one episode that is above {' and '.join(names)}")
        else:
            sentences.append(f"The comparison with {' and '.join(names)} is not decided, as {reason}")
    return sentences


def describe_missing_players(verdict: Verdict) -> str:
    """Name the players that were not measured, or not given."""
    sentences = []
    if verdict.unmeasured:
        sentences.append(f"Not measured: {', '.join(verdict.unmeasured)}.")
    if verdict.lacks_rule and verdict.comparisons and not verdict.matches:
        sentences.append(f"Such baselines are weak; {HOW_TO_ADD_A_RULE}.")
    elif verdict.lacks_rule:
        sentences.append(f"{HOW_TO_ADD_A_RULE}.")
    return join_sentences(*sentences)


def describe_failures(verdict: Verdict) -> str:
    """Tell of the learned policy's fresh episodes in which the environment has raised."""
    if verdict.failures is None or not verdict.failures.count:
        return ""
    return f"The environment failed in {verdict.failures}, first with {verdict.first_error}."


def describe_risks(verdict: Verdict) -> str:
    """Tell of failures, successes and the worst episodes."""
    sentences = [describe_failures(verdict)]
    if verdict.training_failures:
        sentences.append(f"The environment raised in {_count_episodes(verdict.training_failures)} of training.")
    if verdict.successes is not None and not verdict.is_one_episode:
        sentences.append(f"It succeeds in {verdict.successes}.")
    if verdict.worst_return is not None and verdict.episodes > 1:
        seed = f" (scenario {verdict.worst_scenario})" if verdict.listed else describe_seed(verdict.worst_seed)
        sentences.append(f"The worst episode returns {format_figure(verdict.worst_return)}{seed}.")
    if verdict.catastrophe is not None and verdict.low is not None:
        if verdict.catastrophe == verdict.worst_return:
            sentences.append("The interval allows for more such episodes.")
        else:
            lowest = format_figure(verdict.catastrophe)
            sentences.append(f"The interval allows for rare returns as low as {lowest}, as in an earlier episode.")
    return join_sentences(*sentences)


def describe_repeats(verdict: Verdict) -> str:
    """Tell of episodes that repeat each other."""
    risk = "if they replay data, the policy may have learned it by heart"
    remedy = verdict.remedy or ORDERS[verdict.order]
    if verdict.is_one_episode:
        return join_sentences(f"All {verdict.played} episodes were the same one; {risk}.", verdict.remedy)
    if _has_few_distinct(verdict):
        return join_sentences(f"The episodes repeat {verdict.distinct} distinct ones; {risk}.", remedy)
    counted = verdict.episodes if verdict.failures is None else verdict.failures.total
    if verdict.played > counted and not verdict.matches:
        return join_sentences(f"{verdict.played - counted} further episodes repeated these.", remedy)
    return remedy


def describe_gap_to_training(verdict: Verdict) -> str:
    """Tell of returns that are far from those of training."""
    if verdict.training_mean is not None and verdict.overfits:
        return (
            f"On the test data the learned policy is far below the {format_figure(verdict.training_mean)} of its last "
            "training episodes: that is overfitting, unless the test data are harder."
        )
    if verdict.training_mean is None or verdict.sampled_mean is None:
        return ""
    side = "above" if verdict.sampled_mean > verdict.training_mean else "below"
    return (
        f"Sampled actions return {format_figure(verdict.sampled_mean)}, far {side} the "
        f"{format_figure(verdict.training_mean)} of the last training episodes: the policy was changing fast, or a new "
        "environment differs from a used one, as with a curriculum."
    )


def _describe_trend(verdict: Verdict) -> str:
    if verdict.proven_steps or verdict.delivery == "tuned":
        return ""
    if not verdict.trend_returns:
        return f"{TRENDS[verdict.trend]}."
    before, after = map(format_figure, verdict.trend_returns)
    return f"{TRENDS[verdict.trend]} ({before}, then {after})."
