"""The difference between two players' mean returns. `protocol/claims.py` decides what it shows."""

from __future__ import annotations

import math
from collections.abc import Sequence
from dataclasses import dataclass, replace
from typing import Literal

import numpy as np

from slipstream.evaluation.episodes import PlayedEpisode, list_completed
from slipstream.evaluation.estimate import Estimate, describe_interval, keep_finite
from slipstream.examination.seeding import Order
from slipstream.rollout import Array
from slipstream.watch.digits import format_figure
from slipstream.watch.intervals import ROUNDING, Interval, estimate_mean, subtract_means

Outcome = Literal["better", "worse", "not distinguishable"]
Pair = tuple[PlayedEpisode, PlayedEpisode]
MIN_REGRESSION_PAIRS = 8
MIN_SEPARATED_EPISODES = 4  # of each player; chance separates so many once in 70 times
MIN_SIGN_PAIRS = 6  # chance loses so many in a row once in 64 times
SHARED_TOLERANCE = 0.05  # of the depth of a catastrophe
ONE_EPISODE = "all episodes were the same one"


@dataclass(frozen=True)
class Comparison:
    """A policy against another player.

    Attributes:
        name, mean: the other player's name and mean return. If it has played only some of the policy's episodes, the
            mean is adjusted to all of them.
        episodes: the pairs of episodes, or else the other player's episodes.
        difference: the policy's mean return minus the other's. An episode that has raised has the worst return here.
        low, high: the 95 % interval of the difference; None for too few episodes.
        outcome: `better`, `worse` or `not distinguishable`, said of the policy.
        paired: both players have met the same episodes.
        failures: the other player's episodes in which the environment has raised.
        withheld: why the outcome is not decided although the interval excludes zero.
        is_separated: every episode of the loser has returned less than all of the winner's.
        wins_only_episode: the environment has a single episode, in which the policy has the higher return.
    """

    name: str
    mean: float
    episodes: int
    difference: float
    low: float | None
    high: float | None
    outcome: Outcome
    paired: bool = True
    failures: int = 0
    withheld: str = ""
    is_separated: bool = False
    wins_only_episode: bool = False

    @classmethod
    def from_margin(cls, name: str, mean: float, episodes: int, difference: float, margin: float) -> Comparison:
        """As `from_interval`, by half the width of the interval."""
        return cls.from_interval(name, mean, episodes, Interval(difference, difference - margin, difference + margin))

    @classmethod
    def from_interval(cls, name: str, mean: float, episodes: int, difference: Interval) -> Comparison:
        """Make the comparison of your own figures, with the outcome that their interval alone gives."""
        outcome: Outcome = "not distinguishable"
        if abs(difference.mean) > ROUNDING * abs(mean):
            if difference.low > 0:
                outcome = "better"
            elif difference.high < 0:
                outcome = "worse"
        low = keep_finite(difference.low)
        high = keep_finite(difference.high)
        return cls(name, mean, episodes, difference.mean, low, high, outcome)

    @property
    def is_won(self) -> bool:
        """Whether the policy may replace the other player."""
        return self.outcome == "better" or self.wins_only_episode

    @property
    def relation(self) -> str:
        """The outcome with its preposition."""
        return f"{self.outcome} {'from' if self.outcome == 'not distinguishable' else 'than'}"

    def withhold(self, reason: str) -> Comparison:
        """Take the outcome back."""
        return replace(self, outcome="not distinguishable", withheld=reason)

    def __str__(self) -> str:
        if self.withheld == ONE_EPISODE:
            figures = f"(return {format_figure(self.mean)}) by {format_figure(self.difference)}"
            return f"above {self.name} {figures} in one episode, as {ONE_EPISODE}"
        kind = "paired episodes" if self.paired else "episodes that are not paired"
        if self.episodes == 1:
            kind = "episode"
        text = f"{self.relation} {self.name} (mean return {format_figure(self.mean)}) with {self.episodes} {kind}: "
        text += f"difference {format_figure(self.difference)}"
        if interval := describe_interval(self.low, self.high):
            text += f", {interval}"
        if self.is_separated:
            text += f"; every episode is {self.outcome} than all of that player's"
        if self.failures:
            text += f"; {self.failures} of its episodes failed"
        if self.withheld:
            text += f"; that decides nothing, as {self.withheld}"
        return text


@dataclass(frozen=True)
class Difference:
    """The figures of a comparison, without its outcome.

    Attributes:
        other_mean, episodes, paired: see `Comparison`.
        separation: 1 if each of the policy's episodes is above all of the other's, -1 if below, and else 0.
        sweep: 1 if the policy wins every pair, -1 if it loses every pair, and else 0.
        bears_catastrophe: its smallest lead makes up for a catastrophe that these episodes may have missed.
    """

    interval: Interval
    other_mean: float
    episodes: int
    paired: bool
    separation: int
    sweep: int
    bears_catastrophe: bool

    def to_comparison(self, name: str, failures: int) -> Comparison:
        """Return the comparison that makes no claim."""
        low = keep_finite(self.interval.low)
        high = keep_finite(self.interval.high)
        figures = self.other_mean, self.episodes, self.interval.mean, low, high
        return Comparison(name, *figures, "not distinguishable", self.paired, failures)


def find_pairs(ours: Sequence[PlayedEpisode], theirs: Sequence[PlayedEpisode], order: Order = "seeded") -> list[Pair]:
    """Pair the episodes of the same scenarios. A seed gives no pairs if any two of them have begun differently."""
    if order == "unseeded":
        return []
    own = {episode.key: episode for episode in ours}
    pairs = [(own[episode.key], episode) for episode in theirs if episode.key in own]
    if order == "seeded" and any(first.start != second.start or first.seed != second.seed for first, second in pairs):
        return []
    return pairs


def measure_difference(ours: Estimate, theirs: Estimate, order: Order) -> Difference:
    """Subtract the other player's mean return from the policy's, in pairs where they have met the same episodes."""
    pairs = find_pairs(ours.episodes, theirs.episodes, order)
    worst = min(*ours.returns, *theirs.returns, math.inf if ours.catastrophe is None else ours.catastrophe)
    interval = subtract_means(_estimate_with_failures(ours, worst), _estimate_with_failures(theirs, worst))
    mean = theirs.interval.mean
    if pairs:
        interval = _estimate_paired_difference(pairs, ours, theirs, worst, interval)
        mean += _adjust_to_all_episodes(pairs, ours)
    leads = [_get_return(first, worst) - _get_return(second, worst) for first, second in pairs]
    least_lead = min(leads, default=min(ours.returns) - max(theirs.returns))
    return Difference(
        interval=interval,
        other_mean=mean,
        episodes=len(pairs or theirs.episodes),
        paired=bool(pairs),
        separation=_find_separation(ours.returns, theirs.returns),
        sweep=_find_sweep(leads),
        bears_catastrophe=_bears_catastrophe(ours, theirs, least_lead),
    )


def _find_separation(ours: list[float], theirs: list[float]) -> int:
    if min(len(ours), len(theirs)) < MIN_SEPARATED_EPISODES:
        return 0
    return (min(ours) > max(theirs)) - (max(ours) < min(theirs))


def _find_sweep(leads: list[float]) -> int:
    if len(leads) < MIN_SIGN_PAIRS:
        return 0
    return (min(leads) > 0) - (max(leads) < 0)


def _bears_catastrophe(ours: Estimate, theirs: Estimate, least_lead: float) -> bool:
    if ours.catastrophe is None:
        return True
    lowest = ours.catastrophe - float(np.median(theirs.returns))
    return estimate_mean([least_lead] * len(ours.returns), lowest).low > 0


def _get_return(episode: PlayedEpisode, worst: float) -> float:
    return worst if episode.error else episode.total


def _estimate_with_failures(player: Estimate, worst: float) -> Interval:
    if not player.failures.count:
        return player.interval
    return estimate_mean([_get_return(episode, worst) for episode in player.episodes], worst)


def _estimate_paired_difference(
    pairs: list[Pair], ours: Estimate, theirs: Estimate, worst: float, unpaired: Interval
) -> Interval:
    """Allow for a catastrophe of one player in a usual episode of the other.

    The unpaired interval has all episodes of both, so it limits the widening where the pairs are few.
    """
    differences = [_get_return(first, worst) - _get_return(second, worst) for first, second in pairs]
    returns = np.array([[_get_return(episode, worst) for episode in pair] for pair in pairs])
    lowest = highest = None
    if ours.catastrophe is not None and not _is_shared(ours, *returns.T):
        lowest = ours.catastrophe - float(np.median(theirs.returns))
    if theirs.catastrophe is not None and not _is_shared(theirs, *returns.T[::-1]):
        highest = float(np.median(ours.returns)) - theirs.catastrophe
    plain = estimate_mean(differences)
    wide = estimate_mean(differences, lowest, highest)
    low = min(plain.low, max(wide.low, unpaired.low))
    high = max(plain.high, min(wide.high, unpaired.high))
    return Interval(plain.mean, low, high)


def _is_shared(player: Estimate, own: Array, other: Array) -> bool:
    """Tell whether a player's catastrophes have occurred, and only in episodes that were as bad for the other."""
    assert player.catastrophe is not None
    depth = float(np.median(player.returns)) - player.catastrophe
    is_catastrophe = own <= player.catastrophe + depth / 2
    is_deepest_seen = own.min() <= player.catastrophe + SHARED_TOLERANCE * depth
    return bool(is_deepest_seen and (other - own)[is_catastrophe].max() <= SHARED_TOLERANCE * depth)


def _adjust_to_all_episodes(pairs: list[Pair], ours: Estimate) -> float:
    """Estimate what the other player's mean gains on all of the policy's episodes, by regression on its returns."""
    completed = [(first.total, second.total) for first, second in pairs if not (first.error or second.error)]
    if not MIN_REGRESSION_PAIRS <= len(completed) < len(ours.returns) or len(pairs) == len(ours.episodes):
        return 0.0
    own, other = np.array(completed).T
    if not own.var():
        return 0.0
    slope = np.clip(np.mean((own - own.mean()) * (other - other.mean())) / own.var(), 0, 1)
    return float(slope * (ours.interval.mean - own.mean()))


def compare_infos(ours: Estimate, theirs: Estimate, paired: bool) -> dict[str, dict[str, float | None]]:
    """Compare each number of `info` by its mean in a step: both players' means, and their difference.

    A number that some steps lack, such as a violation, is compared by its sum in an episode, and has `is_sum`.
    """
    compared = {}
    both = list_completed(ours.episodes + theirs.episodes)
    for name in dict.fromkeys(name for episode in both for name in episode.ranges):
        is_sum = any(name not in episode.ranges or episode.ranges[name][3] < episode.length for episode in both)
        own = _reduce_info(ours.episodes, name, is_sum)
        other = _reduce_info(theirs.episodes, name, is_sum)
        if not (own and other):
            continue
        difference = subtract_means(estimate_mean(list(own.values())), estimate_mean(list(other.values())))
        if paired and own.keys() == other.keys():
            difference = estimate_mean([own[key] - other[key] for key in own])
        compared[name] = {
            "mean": float(np.mean(list(own.values()))),
            "other_mean": float(np.mean(list(other.values()))),
            "difference": difference.mean,
            "low": keep_finite(difference.low),
            "high": keep_finite(difference.high),
        }
        if is_sum:
            compared[name]["is_sum"] = True
    return compared


def _reduce_info(episodes: Sequence[PlayedEpisode], name: str, is_sum: bool) -> dict[tuple[int, int], float]:
    ranges = {episode.key: episode.ranges.get(name, (0.0, 0.0, 0.0, 0)) for episode in list_completed(episodes)}
    return {key: total if is_sum else total / count for key, (_, _, total, count) in ranges.items()}


def describe_reduction(compared: dict[str, float | None]) -> str:
    """Say what a row of `compare_infos` holds."""
    return "sum of an episode" if compared.get("is_sum") else "mean of a step"
