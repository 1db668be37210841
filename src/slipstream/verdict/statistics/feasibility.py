"""The one place that calls a policy feasible, and the measure of violation by which other choices rank policies."""

from __future__ import annotations

import math
from collections.abc import Collection, Iterator, Mapping, Sequence
from dataclasses import dataclass, field, replace

import numpy as np

from slipstream.verdict.episode import Json, PlayedEpisode, list_completed
from slipstream.verdict.metrics import TRAVEL, Constraint, Yardstick, explain_missing_metrics
from slipstream.verdict.statistics import claims
from slipstream.verdict.statistics.claims import Checks
from slipstream.verdict.statistics.estimate import Estimate, keep_finite
from slipstream.verdict.statistics.intervals import ROUNDING, TAIL, bound_unseen_rate, estimate_mean
from slipstream.verdict.statistics.metric_results import (
    MetricResult,
    estimate_gap,
    list_samples,
    list_values,
    summarize_metric,
)
from slipstream.verdict.statistics.rounds import dilute_extreme

AVERAGES = ("mean", "within")  # the reductions that do not grow with the length of an episode
USUAL_ERRORS = 2.0  # standard errors, of a 95 % interval
NO_END = "the episodes have not ended, so the rest of each is missing"
NO_TRAVEL = ", and the built-in one needs actions that are one Box of real numbers"


@dataclass(frozen=True)
class MetricJudge:
    """Summarizes the metrics of one test.

    Attributes:
        occurred: the metrics that have had a value, in the test or in training. A misspelt key would meet every limit.
        extremes: the `worst` and the `rare` value of each constrained metric in training.
        absent_controller: the name of the one whose means are limits, if another player has its place.
    """

    yardstick: Yardstick
    checks: Checks
    occurred: Collection[str]
    extremes: Json = field(default_factory=dict)
    absent_controller: str = ""

    def summarize(
        self, ours: Estimate, theirs: Estimate | None = None, other: str = "", tail: float = TAIL
    ) -> dict[str, MetricResult]:
        """Return a player's metrics beside those of the `other`, and decide each constraint."""
        results = {}
        for metric in self.yardstick.metrics:
            if metric.name not in list_completed(ours.episodes)[0].metrics:
                results[metric.name] = MetricResult(note=explain_missing_metrics([metric.name]))
            elif metric.name not in self.occurred:
                hint = NO_TRAVEL if metric.key == TRAVEL else ""
                results[metric.name] = MetricResult(note=f"info never had the key {metric.key!r}{hint}")
            else:
                results[metric.name] = summarize_metric(metric, ours, theirs, other, self.checks.order, tail)
        for constraint in self.yardstick.constraints:
            result = replace(results[constraint.metric.name], limit=str(constraint))
            note = result.note or self._find_objection(constraint, ours, theirs)
            decided = replace(result, note=note) if note else self._decide(constraint, result, ours, theirs, tail)
            results[constraint.metric.name] = decided
        return results

    def _decide(
        self, constraint: Constraint, result: MetricResult, ours: Estimate, theirs: Estimate | None, tail: float
    ) -> MetricResult:
        values = list_samples(constraint.metric, ours.episodes)
        if constraint.is_relative:
            assert theirs is not None
            limit = 0.0
            gap = estimate_gap(constraint.metric, ours, theirs, self.checks.order, tail, constraint.factor)
            ends = keep_finite(gap.low), keep_finite(gap.high)
        else:
            result = self._allow_for_rare_values(constraint, result, ours, tail)
            limit = constraint.limit
            ends = result.low, result.high
        if ends[0] is None or ends[1] is None:
            return replace(result, note=claims.TOO_FEW)
        best, worst = sorted([constraint.sign * (ends[0] - limit), constraint.sign * (ends[1] - limit)])
        tolerance = ROUNDING * abs(result.mean or 0.0)
        if worst > tolerance:
            return replace(result, feasible=False) if best > tolerance else result
        if not (worst or any(values) or ours.is_one_episode):
            result = replace(result, unseen_rate=bound_unseen_rate(len(values)))
        return replace(result, feasible=True)

    def _find_objection(self, constraint: Constraint, ours: Estimate, theirs: Estimate | None) -> str:
        players = [ours]
        if constraint.is_relative:
            if self.absent_controller:
                return f"that needs {self.absent_controller} as against"
            if theirs is None:
                return "no controller was measured"
            if len(list_values(constraint.metric, theirs.episodes)) < len(theirs.returns):
                return "episodes of the controller have no finite value"
            players.append(theirs)
        for player in players:
            if missing := claims.find_missing_evidence(player, self.checks):
                return missing
        is_part = claims.find_horizon(self.checks, *players) and not self.checks.is_declared
        if is_part and constraint.metric.reduction not in AVERAGES:
            return NO_END
        return "all scenarios gave the same episode" if self.checks.listed and ours.is_one_episode else ""

    def _allow_for_rare_values(
        self, constraint: Constraint, result: MetricResult, ours: Estimate, tail: float
    ) -> MetricResult:
        """Widen the interval for violations that these scenarios may have missed."""
        sign = constraint.sign
        values = [sign * value for value in list_samples(constraint.metric, ours.episodes)]
        if min(values) >= sign * constraint.limit:  # no sample could show a limit of 0 otherwise
            return result
        training = self.extremes.get(constraint.metric.name, {})
        known = [training.get("rare")]
        if min(values) == max(values):
            known += [training.get("worst"), float(sign > 0) if abs(values[0]) in (0, 1) else None]
        if ours.is_one_episode and ours.played < claims.MIN_EQUAL_EPISODES**2:  # a slow, deterministic simulator
            known = []
        worst = max([*values, *(sign * value for value in known if value is not None)])
        if worst == max(values):
            return result
        measured = [each for each in ours.episodes if list_values(constraint.metric, [each])]
        highest = dilute_extreme(worst, measured, [sign * value for value in list_values(constraint.metric, measured)])
        end = keep_finite(sign * estimate_mean(values, None, highest, tail).high)
        return replace(result, high=end) if sign > 0 else replace(result, low=end)


def list_violations(results: Mapping[str, MetricResult]) -> list[str]:
    """Name the metrics whose limits are shown to be violated."""
    return [name for name, result in results.items() if result.feasible is False]


def are_feasible(results: Mapping[str, MetricResult]) -> bool | None:
    """Tell whether every limit is shown to be met; None if there is none."""
    decided = [result.feasible is True for result in results.values() if result.limit]
    return all(decided) if decided else None


def measure_violation(
    yardstick: Yardstick, episodes: Sequence[PlayedEpisode], controller: Sequence[PlayedEpisode] = ()
) -> float:
    """Return 0 if a test would probably call the player feasible, and else up to 1 for each constraint.

    Without the `controller`'s episodes of the same scenarios, its means are those of the training data.
    """
    violation = 0.0
    for constraint, values in _list_constrained_values(yardstick, episodes, controller):
        violation += constraint.measure_violation(float(values.mean()), float(values.std()))
    return violation


def is_near_limit(
    yardstick: Yardstick, episodes: Sequence[PlayedEpisode], controller: Sequence[PlayedEpisode] = ()
) -> bool:
    """Tell whether a test may fail to show feasibility, as both its mean and that of these episodes vary by chance."""
    for constraint, values in _list_constrained_values(yardstick, episodes, controller):
        chance = math.sqrt(1 + constraint.test_episodes / len(values))  # in standard errors of the test
        if constraint.measure_violation(float(values.mean()), float(values.std()), USUAL_ERRORS * (1 + chance)):
            return True
    return False


def _list_constrained_values(
    yardstick: Yardstick, episodes: Sequence[PlayedEpisode], controller: Sequence[PlayedEpisode]
) -> Iterator[tuple[Constraint, np.ndarray]]:
    for constraint in yardstick.constraints:
        values = np.array(list_values(constraint.metric, episodes) or [math.nan])
        pairs = [list_values(constraint.metric, pair) for pair in zip(episodes, controller, strict=False)]
        if constraint.is_relative and (complete := [pair for pair in pairs if len(pair) == 2]):
            own, other = np.transpose(complete)
            other = constraint.factor * other
            constraint = replace(
                constraint,
                limit=float(other.mean()),
                test_episodes=yardstick.test_scenarios or constraint.test_episodes,
            )
            values = own - other + constraint.limit
        yield constraint, values
