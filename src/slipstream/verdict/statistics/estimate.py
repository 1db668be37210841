"""What one player's episodes show: its mean return with an interval, its failures, and its worst episode."""

from __future__ import annotations

import math
from collections.abc import Sequence
from dataclasses import dataclass
from functools import cached_property

from slipstream.digits import format_figure
from slipstream.verdict.episode import PlayedEpisode, average_repeats, list_completed, list_returns
from slipstream.verdict.statistics.catastrophes import Catastrophes, get_worst, list_catastrophes
from slipstream.verdict.statistics.intervals import TAIL, Interval, estimate_mean, estimate_rate
from slipstream.verdict.statistics.repeats import drop_repeats, is_one_episode
from slipstream.verdict.statistics.rounds import dilute_extreme, measure_design_effect


@dataclass(frozen=True)
class Rate:
    """A count of episodes among `total`, with the 95 % interval `low` to `high` of their fraction."""

    count: int
    total: int
    low: float
    high: float

    @classmethod
    def from_count(cls, count: int, total: int, design_effect: float = 1.0) -> Rate:
        """Compute the interval, for which so many episodes count as one."""
        effective = round(total / design_effect)
        low = estimate_rate(count * effective // total, effective).low
        high = estimate_rate(math.ceil(count * effective / total), effective).high
        return cls(count, total, low, high)

    @property
    def fraction(self) -> float:
        """The observed fraction."""
        return self.count / self.total

    def __str__(self) -> str:
        return f"{self.count} of {self.total} episodes (95 % interval {100 * self.low:.3g} to {100 * self.high:.3g} %)"


@dataclass(frozen=True)
class Estimate:
    """The figures of a player of which at least one episode has a return.

    Attributes:
        episodes: those that count: without repeats, and with those that have raised.
        catastrophes: see `list_catastrophes`.
        played: the number of all episodes; `is_one_episode`: they were one episode, again and again.
    """

    episodes: list[PlayedEpisode]
    catastrophes: list[Catastrophes]
    played: int
    is_one_episode: bool

    @cached_property
    def catastrophe(self) -> float | None:
        """The worst known one, which widens the interval."""
        return get_worst(self.catastrophes)

    @cached_property
    def interval(self) -> Interval:
        """The mean return with its 95 % interval."""
        return self.estimate_interval(TAIL)

    def estimate_interval(self, tail: float) -> Interval:
        """Estimate the mean return over the scenarios."""
        highest = None if self.catastrophe is None else max(self.samples)
        return estimate_mean(self.samples, self.dilute(self.catastrophe), highest, tail)

    def dilute(self, extreme: float | None) -> float | None:
        """Return the sample that has an episode of this return; see `dilute_extreme`."""
        return dilute_extreme(extreme, list_completed(self.episodes), self.returns)

    @cached_property
    def samples(self) -> list[float]:
        """The mean return of each scenario or round."""
        return average_repeats(list_completed(self.episodes), self.returns)

    @cached_property
    def returns(self) -> list[float]:
        """The returns of the episodes that have one."""
        return list_returns(self.episodes)

    @property
    def failures(self) -> Rate:
        """The episodes in which the environment has raised."""
        return Rate.from_count(len(self.episodes) - len(self.returns), len(self.episodes))

    @property
    def successes(self) -> Rate | None:
        """The episodes that `info` calls a success; one that has raised is none."""
        known = [episode for episode in self.episodes if not math.isnan(episode.success)]
        if not known:
            return None
        total = len(list_completed(known)) + self.failures.count
        flags = [episode.success >= 0.5 for episode in list_completed(known)]
        return Rate.from_count(sum(flags), total, measure_design_effect(list_completed(known), flags))

    @property
    def first_error(self) -> str:
        """The error of the first episode that has raised, with its seed."""
        failed = next((episode for episode in self.episodes if episode.error), None)
        return "" if failed is None else failed.error + describe_seed(failed.seed)

    @property
    def worst(self) -> PlayedEpisode:
        """The episode with the lowest return."""
        return min(list_completed(self.episodes), key=lambda episode: episode.total)


def estimate_player(episodes: Sequence[PlayedEpisode], earlier: Sequence[Sequence[float]] = ()) -> Estimate:
    """Estimate a player's mean return. `earlier` are series of returns in which it may have met catastrophes."""
    counted = drop_repeats(episodes)
    if not list_completed(counted):  # what has raised may have been taken for the repeat of an episode that has not
        counted = list(episodes)
    catastrophes = list_catastrophes(list_returns(counted), earlier)
    return Estimate(counted, catastrophes, len(episodes), is_one_episode(episodes))


def estimate_returns(returns: Sequence[float], earlier: Sequence[Sequence[float]] = ()) -> Estimate:
    """Estimate the mean of episodes of which only the returns are known, such as those of training."""
    episodes = [PlayedEpisode((n, -1), (n, -1), total, checksum=n) for n, total in enumerate(returns)]
    return estimate_player(episodes, earlier)


def fails_more_often(first: Rate, second: Rate) -> bool:
    """Tell whether the first rate lies above the interval of the second."""
    return first.fraction > second.high


def describe_seed(seed: int | None) -> str:
    """Name an episode's seed in brackets, if it has one of its own."""
    return "" if seed is None else f" (seed {seed})"


def describe_interval(low: float | None, high: float | None) -> str:
    """Give the ends of an interval in words; the text is empty if there is none."""
    if low is None or high is None:
        return ""
    return f"95 % interval {format_figure(low)} to {format_figure(high)}"


def keep_finite(value: float) -> float | None:
    """Replace an infinite end of an interval by None, which JSON can hold."""
    return value if math.isfinite(value) else None
