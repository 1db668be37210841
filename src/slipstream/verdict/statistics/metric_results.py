"""The user's metrics of a policy beside those of another player, and the rows of their scenarios."""

from __future__ import annotations

import math
from collections.abc import Mapping, Sequence
from dataclasses import dataclass, replace

from slipstream.digits import format_figure
from slipstream.verdict.episode import Json, PlayedEpisode, average_repeats, list_completed
from slipstream.verdict.metrics import Metric
from slipstream.verdict.staging import Order
from slipstream.verdict.statistics.comparison import find_pairs
from slipstream.verdict.statistics.estimate import Estimate, describe_interval, keep_finite
from slipstream.verdict.statistics.intervals import TAIL, Interval, estimate_mean, subtract_means


@dataclass(frozen=True)
class MetricResult:
    """One metric of a policy. A figure that is not known is None.

    Attributes:
        mean: over the episodes, with the 95 % interval `low` to `high`.
        other, other_mean: the name and the mean of the user's own player.
        difference: the policy's mean minus that one, with the interval `difference_low` to `difference_high`.
        limit: its constraint in words; empty without one.
        feasible: True if the whole interval is within the limit, False if it is beyond it, and else None.
        note: what the figures lack, or why they decide nothing.
        unseen_rate: if the limit is met because no episode had a cost, the 95 % bound of the rate of such episodes.
    """

    mean: float | None = None
    low: float | None = None
    high: float | None = None
    other: str = ""
    other_mean: float | None = None
    difference: float | None = None
    difference_low: float | None = None
    difference_high: float | None = None
    limit: str = ""
    feasible: bool | None = None
    note: str = ""
    unseen_rate: float | None = None

    @property
    def status(self) -> str:
        """Whether the limit is met, in words."""
        return {True: "met", False: "violated", None: "not shown to be met"}[self.feasible] if self.limit else ""

    def __str__(self) -> str:
        parts = ["not measured" if self.mean is None else _describe_figure(self.mean, self.low, self.high)]
        if self.other_mean is not None:
            parts.append(f"{self.other} {format_figure(self.other_mean)}")
        if self.difference is not None:
            parts.append(f"difference {_describe_figure(self.difference, self.difference_low, self.difference_high)}")
        if self.limit:
            parts.append(f"the limit, {self.limit}, is {self.status}")
        if self.unseen_rate is not None:
            parts.append(f"up to {100 * self.unseen_rate:.2g} % of other episodes may still have a cost")
        return "; ".join(filter(None, [*parts, self.note]))


def _describe_figure(mean: float, low: float | None, high: float | None) -> str:
    if low is None or high is None or math.isclose(low, high):
        return format_figure(mean)
    return f"{format_figure(mean)} ({describe_interval(low, high)})"


def list_values(metric: Metric, episodes: Sequence[PlayedEpisode]) -> list[float]:
    """List the finite values of the completed episodes."""
    return [value for each in list_completed(episodes) if math.isfinite(value := metric.read_value(each.metrics))]


def list_samples(metric: Metric, episodes: Sequence[PlayedEpisode]) -> list[float]:
    """List the mean of those values in each scenario."""
    measured = [episode for episode in episodes if list_values(metric, [episode])]
    return average_repeats(measured, list_values(metric, measured))


def estimate_skewed_mean(values: Sequence[float], tail: float) -> Interval:
    """Costs are skewed, so the interval allows for a further value as extreme as any of these."""
    if min(values) == max(values):
        return estimate_mean(values)
    return estimate_mean(values, min(values), max(values), tail)


def summarize_metric(
    metric: Metric, ours: Estimate, theirs: Estimate | None, name: str, order: Order, tail: float = TAIL
) -> MetricResult:
    """Estimate a metric, and its difference to the player of this name, in pairs where both met the same episodes."""
    values = list_samples(metric, ours.episodes)
    others = [] if theirs is None else list_samples(metric, theirs.episodes)
    result = MetricResult()
    if lacking := len(ours.returns) - len(list_values(metric, ours.episodes)):
        result = MetricResult(note=f"{lacking} of {len(ours.returns)} episodes have no finite value")
    if others:
        result = replace(result, other=name, other_mean=estimate_mean(others).mean)
    if not values:
        return result
    own = estimate_skewed_mean(values, tail)
    result = replace(result, mean=own.mean, low=keep_finite(own.low), high=keep_finite(own.high))
    if theirs is None or not others:
        return result
    gap = estimate_gap(metric, ours, theirs, order, tail)
    return replace(
        result, difference=gap.mean, difference_low=keep_finite(gap.low), difference_high=keep_finite(gap.high)
    )


def estimate_gap(
    metric: Metric, ours: Estimate, theirs: Estimate, order: Order, tail: float, factor: float = 1.0
) -> Interval:
    """Estimate a metric less `factor` times the other player's. Both players have values."""
    pairs = [pair for pair in find_pairs(ours.episodes, theirs.episodes, order) if len(list_values(metric, pair)) == 2]
    if pairs:
        gaps = [metric.read_value(own.metrics) - factor * metric.read_value(other.metrics) for own, other in pairs]
        return estimate_skewed_mean(average_repeats([own for own, _ in pairs], gaps), tail)
    others = [factor * value for value in list_samples(metric, theirs.episodes)]
    own_mean = estimate_skewed_mean(list_samples(metric, ours.episodes), tail)
    return subtract_means(own_mean, estimate_skewed_mean(others, tail))


def list_scenario_rows(metrics: Sequence[Metric], players: Mapping[str, Sequence[PlayedEpisode]]) -> list[Json]:
    """Make a row for each episode and player, in the order of the scenarios."""
    keyed = []
    has_errors = any(episode.error for episodes in players.values() for episode in episodes)
    for player, episodes in players.items():
        for index, episode in enumerate(sorted(episodes, key=lambda episode: episode.key)):
            row: Json = {"scenario": episode.scenario or str(index), "player": player, "seed": episode.seed}
            row |= {"return": None if episode.error else episode.total, "length": episode.length}
            row |= {metric.name: keep_finite(metric.read_value(episode.metrics)) for metric in metrics}
            if has_errors:
                row["error"] = episode.error
            keyed.append((index, row))
    return [row for _, row in sorted(keyed, key=lambda pair: pair[0])]
