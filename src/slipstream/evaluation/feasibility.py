"""The one place that calls a policy feasible, and the measure of violation by which other choices rank policies."""

from __future__ import annotations

import math
from collections.abc import Mapping, Sequence
from dataclasses import dataclass, field, replace
from pathlib import Path

import numpy as np

from slipstream.assembly.metrics import explain_missing_metrics
from slipstream.config.metrics import Constraint, Metric, list_constraints, list_metrics
from slipstream.config.run import Run
from slipstream.config.values import Json
from slipstream.evaluation.catastrophes import has_catastrophes
from slipstream.evaluation.episodes import PlayedEpisode, list_completed
from slipstream.evaluation.estimate import Estimate, keep_finite
from slipstream.evaluation.metric_results import MetricResult, list_values, summarize_metric
from slipstream.evaluation.protocol import claims
from slipstream.evaluation.protocol.claims import Checks
from slipstream.evaluation.protocol.scenarios import MAX_EPISODE_STEPS
from slipstream.watch.episode_metrics import PREFIX, EpisodeMetrics
from slipstream.watch.intervals import ROUNDING, estimate_mean
from slipstream.watch.reader import read_metrics

EXTREMES = "metric_extremes"  # in a run's summary
LATE_FRACTION = 0.25  # of the recent episodes, whose rare values may still be the final policy's


def summarize_extremes(training: EpisodeMetrics) -> Json:
    """Find the `worst` recent value of each constrained metric, and a `rare` one that lies far from the others."""
    extremes = {}
    for constraint in training.constraints:
        values = constraint.sign * np.array(training.recent[constraint.metric.name])
        if len(values):
            late = values[-math.ceil(LATE_FRACTION * len(values)) :]
            rare = constraint.sign * float(late.max()) if has_catastrophes(-late) else None
            extremes[constraint.metric.name] = {"worst": constraint.sign * float(values.max()), "rare": rare}
    return extremes


@dataclass(frozen=True)
class MetricJudge:
    """Summarizes the metrics of one test.

    Attributes:
        players: all that have played.
        directory, summary: of the run that has trained the policy, if there is one.
        limiting: the player whose means are the relative limits; empty: whichever is compared.
    """

    run: Run
    checks: Checks
    players: Mapping[str, Estimate]
    directory: Path | None = None
    summary: Json = field(default_factory=dict)
    limiting: str = ""

    def summarize(self, player: str, other: str = "") -> dict[str, MetricResult]:
        """Return a player's metrics beside those of another, and decide each constraint."""
        ours = self.players[player]
        order = "unseeded" if self.checks.staging is None else self.checks.staging.order
        results = {}
        for metric in list_metrics(self.run):
            results[metric.name] = summarize_metric(metric, ours, self.players.get(other), other, order)
            if metric.name not in list_completed(ours.episodes)[0].metrics:
                results[metric.name] = MetricResult(note=explain_missing_metrics([metric.name]))
            elif not self._has_occurred(metric):
                results[metric.name] = MetricResult(note=f"info never had the key {metric.key!r}")
        for constraint in list_constraints(self.run):
            name = constraint.metric.name
            results[name] = self._decide(constraint, replace(results[name], limit=str(constraint)), ours)
        return results

    def list_violations(self, player: str, other: str = "") -> list[str]:
        """Name the metrics whose limits a player is shown to violate."""
        return [name for name, result in self.summarize(player, other).items() if result.feasible is False]

    def _has_occurred(self, metric: Metric) -> bool:
        """A misspelt key would meet every limit."""
        episodes = (episode for player in self.players.values() for episode in player.episodes)
        if any(episode.metrics.get(metric.name) is not None for episode in episodes):
            return True
        if self.directory is None:
            return False
        files = [*self.directory.glob("metrics.jsonl"), *self.directory.glob("attempts/*/metrics.jsonl")]
        return any(line.get(PREFIX + metric.name) for file in files for line in read_metrics(file.parent))

    def _decide(self, constraint: Constraint, result: MetricResult, ours: Estimate) -> MetricResult:
        if note := result.note or self._find_objection(constraint, result, ours):
            return replace(result, note=note)
        if constraint.is_relative:
            limit = 0.0
            ends = result.difference_low, result.difference_high
        else:
            result = self._allow_for_rare_values(constraint, result, ours)
            limit = constraint.limit
            ends = result.low, result.high
        if ends[0] is None or ends[1] is None:
            return replace(result, note=claims.TOO_FEW)
        best, worst = sorted([constraint.sign * (ends[0] - limit), constraint.sign * (ends[1] - limit)])
        tolerance = ROUNDING * abs(result.mean or 0.0)
        if worst <= tolerance:
            return replace(result, feasible=True)
        return replace(result, feasible=False) if best > tolerance else result

    def _find_objection(self, constraint: Constraint, result: MetricResult, ours: Estimate) -> str:
        checks = self.checks
        if constraint.is_relative and self.limiting and Path(result.other).name != Path(self.limiting).name:
            return f"that needs {self.limiting} as against"
        if constraint.is_relative and result.difference is None:
            return "no controller was measured"
        if checks.objection:
            return checks.objection
        if ours.played < checks.listed:
            return claims.PART_OF_LIST
        if checks.is_unfinished:
            return claims.UNFINISHED
        whole = max(checks.horizon, self.run.time_limit or MAX_EPISODE_STEPS)
        if any(episode.cut and episode.length < whole for episode in ours.episodes):
            return claims.CUT
        if ours.failures.fraction > claims.TOLERATED_FAILURES:
            return f"the environment has failed in {ours.failures.count} episodes"
        if checks.listed and ours.is_one_episode:
            return "all scenarios gave the same episode"
        return claims.TOO_FEW if len(ours.returns) < claims.MIN_EPISODES else ""

    def _allow_for_rare_values(self, constraint: Constraint, result: MetricResult, ours: Estimate) -> MetricResult:
        """Widen the interval for violations that these episodes may have missed. A list has no other episodes."""
        sign = constraint.sign
        values = [sign * value for value in list_values(constraint.metric, ours.episodes)]
        # No sample could show a limit of 0 otherwise.
        if self.checks.listed or min(values) >= sign * constraint.limit:
            return result
        training = self.summary.get(EXTREMES, {}).get(constraint.metric.name, {})
        known = [training.get("rare")]
        if min(values) == max(values):
            known += [training.get("worst"), float(sign > 0) if abs(values[0]) in (0, 1) else None]
        if ours.is_one_episode and ours.played < claims.MIN_EQUAL_EPISODES**2:  # a slow, deterministic simulator
            known = []
        worst = max([*values, *(sign * value for value in known if value is not None)])
        if worst == max(values):
            return result
        end = keep_finite(sign * estimate_mean(values, None, worst).high)
        return replace(result, high=end) if sign > 0 else replace(result, low=end)


def are_feasible(results: Mapping[str, MetricResult]) -> bool | None:
    """Tell whether every limit is shown to be met; None if there is none."""
    decided = [result.feasible is True for result in results.values() if result.limit]
    return all(decided) if decided else None


def measure_violation(run: Run, episodes: Sequence[PlayedEpisode], controller: Sequence[PlayedEpisode] = ()) -> float:
    """Return 0 if a test would probably call the player feasible, and else up to 1 for each constraint.

    Without the `controller`'s episodes of the same scenarios, its means are those of the training data.
    """
    violation = 0.0
    for constraint in list_constraints(run):
        values = np.array(list_values(constraint.metric, episodes) or [math.nan])
        pairs = [list_values(constraint.metric, pair) for pair in zip(episodes, controller, strict=False)]
        if constraint.is_relative and (complete := [pair for pair in pairs if len(pair) == 2]):
            own, other = np.transpose(complete)
            constraint = replace(
                constraint, limit=float(other.mean()), test_episodes=run.test_scenarios or constraint.test_episodes
            )
            values = own - other + constraint.limit
        violation += constraint.measure_violation(float(values.mean()), float(values.std()))
    return violation
