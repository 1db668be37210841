"""The difference between two players' mean returns, and whether it decides which is better."""

from __future__ import annotations

import math
from collections.abc import Sequence
from dataclasses import dataclass, replace
from typing import Literal

import numpy as np

from slipstream.evaluation.episodes import PlayedEpisode
from slipstream.evaluation.estimate import Estimate, describe_interval, keep_finite
from slipstream.rollout import Array
from slipstream.watch.digits import format_figure
from slipstream.watch.intervals import Interval, estimate_mean, subtract_means

Outcome = Literal["better", "worse", "not distinguishable"]
Pair = tuple[PlayedEpisode, PlayedEpisode]
ROUNDING = 1e-6  # of a return: rewards are float32, so sums of the same rewards differ in their last digits
TOLERATED_FAILURES = 0.01  # more than the loser's, as a fraction of the episodes; a simulator may fail under any player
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
        is_separated: every episode of the policy has returned less than all of the other player's.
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

    @classmethod
    def from_margin(cls, name: str, mean: float, episodes: int, difference: float, margin: float) -> Comparison:
        """Decide the outcome by half the width of the interval."""
        return cls.from_interval(name, mean, episodes, Interval(difference, difference - margin, difference + margin))

    @classmethod
    def from_interval(cls, name: str, mean: float, episodes: int, difference: Interval) -> Comparison:
        """Decide the outcome by the interval of the difference."""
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
    def relation(self) -> str:
        """The outcome with its preposition."""
        return f"{self.outcome} {'from' if self.outcome == 'not distinguishable' else 'than'}"

    def withhold(self, reason: str) -> Comparison:
        """Take the outcome back."""
        return replace(self, outcome="not distinguishable", withheld=reason)

    def __str__(self) -> str:
        kind = "paired episodes" if self.paired else "episodes that are not paired"
        text = f"{self.relation} {self.name} (mean return {format_figure(self.mean)}) with {self.episodes} {kind}: "
        text += f"difference {format_figure(self.difference)}"
        if interval := describe_interval(self.low, self.high):
            text += f", {interval}"
        if self.is_separated:
            text += "; every episode is worse than all of that player's"
        if self.failures:
            text += f"; {self.failures} of its episodes failed"
        if self.withheld:
            text += f"; that decides nothing, as {self.withheld}"
        return text


def find_pairs(ours: Sequence[PlayedEpisode], theirs: Sequence[PlayedEpisode]) -> list[Pair]:
    """Pair the episodes that had the same seed; there are no pairs if any two of those began differently."""
    own = {episode.key: episode for episode in ours}
    pairs = [(own[episode.key], episode) for episode in theirs if episode.key in own]
    if any(first.start != second.start or first.seed != second.seed for first, second in pairs):
        return []
    return pairs


def compare_players(ours: Estimate, theirs: Estimate, name: str, seeds_pair: bool = True) -> Comparison:
    """Compare two players, in pairs where they have met the same episodes.

    Args:
        ours, theirs: the policy's estimate and the other's.
        name: the other player's.
        seeds_pair: False if the same seed is known to give another episode.
    """
    pairs = find_pairs(ours.episodes, theirs.episodes) if seeds_pair else []
    worst = min(*ours.returns, *theirs.returns, math.inf if ours.catastrophe is None else ours.catastrophe)
    difference = subtract_means(_estimate_with_failures(ours, worst), _estimate_with_failures(theirs, worst))
    mean = theirs.interval.mean
    if pairs:
        difference = _estimate_paired_difference(pairs, ours, theirs, worst, difference)
        mean += _adjust_to_all_episodes(pairs, ours)
    comparison = Comparison.from_interval(name, mean, len(pairs or theirs.episodes), difference)
    comparison = replace(comparison, paired=bool(pairs), failures=theirs.failures.count)
    if min(len(ours.returns), len(theirs.returns)) >= MIN_SEPARATED_EPISODES and max(ours.returns) < min(
        theirs.returns
    ):
        # No interval is needed, and the spread of diverged episodes would make any too wide.
        comparison = replace(comparison, outcome="worse", is_separated=True)
    elif len(pairs) >= MIN_SIGN_PAIRS and all(_get_return(a, worst) < _get_return(b, worst) for a, b in pairs):
        comparison = replace(
            comparison, outcome="worse" if -difference.mean > ROUNDING * abs(mean) else comparison.outcome
        )
    excess = ours.failures.fraction - theirs.failures.fraction
    if comparison.outcome == "better" and excess > TOLERATED_FAILURES:
        return comparison.withhold("the environment fails more often under the policy")
    if comparison.outcome == "worse" and -excess > TOLERATED_FAILURES:
        return comparison.withhold(f"the environment fails more often under {name}")
    if comparison.outcome != "not distinguishable" and (ours.interval.mean - mean) * difference.mean <= 0:
        return comparison.withhold("the mean returns are in the other order")
    return comparison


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
    """Compare each number of `info` by its mean in each episode: both players' means, and their difference."""
    pairs = find_pairs(ours.episodes, theirs.episodes) if paired else []
    compared = {}
    for name in dict.fromkeys(name for episode in ours.episodes for name in episode.ranges):
        own = _average_info(ours.episodes, name)
        other = _average_info(theirs.episodes, name)
        if not (own and other):
            continue
        difference = subtract_means(estimate_mean(list(own.values())), estimate_mean(list(other.values())))
        if pairs and own.keys() == other.keys():
            difference = estimate_mean([own[key] - other[key] for key in own])
        compared[name] = {
            "mean": float(np.mean(list(own.values()))),
            "other_mean": float(np.mean(list(other.values()))),
            "difference": difference.mean,
            "low": keep_finite(difference.low),
            "high": keep_finite(difference.high),
        }
    return compared


def _average_info(episodes: Sequence[PlayedEpisode], name: str) -> dict[tuple[int, int], float]:
    ranges = {episode.key: episode.ranges[name] for episode in episodes if name in episode.ranges}
    return {key: total / count for key, (_, _, total, count) in ranges.items()}
