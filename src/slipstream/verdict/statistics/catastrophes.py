"""Finds the rare, very low returns that an evaluation of few episodes may miss.

A return is a catastrophe only in comparison with the episodes of its time, as those of early training are all low.
"""

from __future__ import annotations

from collections.abc import Iterator, Sequence
from typing import NamedTuple

import numpy as np

from slipstream.verdict.episode import Array
from slipstream.verdict.statistics.intervals import estimate_rate

WINDOW = 100  # episodes in which the policy hardly changes
MIN_BULK = 5  # episodes above a gap; the range of fewer is too often small by chance
GAP_RATIO = 2.0  # times that range; returns with an exponential tail have such a gap once in 10,000 windows
FENCE_RATIO = 3.0  # Tukey's "far out": interquartile ranges below the lower quartile, or 4.7 normal deviations
MIN_FENCE_EPISODES = 30  # for quartiles that are accurate enough
SETTLED_EPISODES = 3  # that have reached a level, after which the ascent to it has ended
ROUNDING = 1e-5  # of a return, which is a sum of float32 rewards
SHARED_TOLERANCE = 0.05  # of the depth of a catastrophe, by which the other player may be better there
SIMILAR_RATIO = 1.5  # between the depths, and between the rates, of a scenario in training and in a test
MAX_COST_RATIO = 4.0  # by which the larger costs of an untrained policy may deepen a hard scenario


class Catastrophes(NamedTuple):
    """The returns that lie far below the `usual` one of a series of so many `episodes`."""

    returns: list[float]
    usual: float
    episodes: int


def find_catastrophe(returns: Sequence[float], earlier: Sequence[Sequence[float]] = ()) -> float | None:
    """Return the worst catastrophe in `returns` and in the `earlier` series, such as training, if there is one."""
    return get_worst(list_catastrophes(returns, earlier))


def get_worst(found: Sequence[Catastrophes]) -> float | None:
    """Return the lowest of their returns."""
    return min((value for each in found for value in each.returns), default=None)


def list_catastrophes(returns: Sequence[float], earlier: Sequence[Sequence[float]] = ()) -> list[Catastrophes]:
    """List those in `returns`, and then those in each window of the `earlier` series."""
    own = np.sort(np.asarray(returns, np.float64))
    median = float(np.median(own))
    found = [Catastrophes(own[: max(_count_below_gap(own), _count_below_fence(own))].tolist(), median, len(own))]
    for window, settled in _split_windows(earlier):
        usual = float(np.median(window))
        # A long tail says little about a policy that has left those returns behind, whereas a gap does.
        is_comparable = usual >= median - max(np.ptp(own), _spread(window) / 2)
        outliers = np.sort(window)[: max(_count_below_gap(window), is_comparable * _count_below_fence(window))]
        kept = [value for value in outliers.tolist() if value in settled and value < median]
        found.append(Catastrophes(kept, usual, len(window)))
    return found


def find_own_catastrophe(found: Sequence[Catastrophes], pairs: Array, training_pairs: Array) -> float | None:
    """Return the worst catastrophe that no hard scenario explains. A scenario is hard if both players suffer in it.

    Args:
        found: see `list_catastrophes`.
        pairs: `[n, 2]`, the returns of the player and of the other one in the scenarios of the test.
        training_pairs: the same in those of training; it may be empty.
    """
    tested, *earlier = found
    own = [value for value in tested.returns if not _is_shared(value, tested.usual, pairs)]
    sample = training_pairs if len(training_pairs) else pairs
    usual = float(np.median(sample[:, 0]))
    depths = usual - sample[_are_as_bad(sample, usual), 0]
    is_used = np.zeros(len(depths), bool)
    explained = []
    for window in earlier:
        scale = np.clip(window.usual / usual, 1, MAX_COST_RATIO) if usual < 0 else 1.0
        for value in window.returns:
            depth = max(window.usual, usual) - value
            is_similar = (depths < SIMILAR_RATIO * depth) & (window.usual - value < SIMILAR_RATIO * scale * depths)
            is_used |= is_similar
            if is_similar.any():
                explained.append(value)
            else:
                own.append(value)
    episodes = sum(window.episodes for window in earlier)
    if explained and estimate_rate(len(explained), episodes).low > SIMILAR_RATIO * is_used.sum() / len(sample):
        own += explained  # training has met more of them than the hard scenarios give
    return min(own, default=None)


def _is_shared(value: float, usual: float, pairs: Array) -> bool:
    """The other player may have played only some scenarios, so those of the same depth stand for this one."""
    is_near = np.abs(pairs[:, 0] - value) <= SHARED_TOLERANCE * (usual - value)
    return bool(is_near.any() and _are_as_bad(pairs[is_near], usual).all())


def _are_as_bad(pairs: Array, usual: float) -> Array:
    own, other = pairs.T
    return np.asarray(other - own <= SHARED_TOLERANCE * (usual - own))


def has_catastrophes(returns: Array) -> bool:
    """Tell whether some returns are far below the others."""
    return bool(_count_below_gap(returns) or _count_below_fence(returns))


def _split_windows(series: Sequence[Sequence[float]]) -> Iterator[tuple[Array, Array]]:
    """Yield each window, and its part after the series has risen to the window's median."""
    for returns in series:
        finite = np.array([value for value in returns if np.isfinite(value)], np.float64)
        if not len(finite):
            continue
        for indices in np.array_split(np.arange(len(finite)), max(1, len(finite) // WINDOW)):
            window = finite[indices]
            settled = SETTLED_EPISODES if len(window) >= MIN_FENCE_EPISODES else 1
            ascent_end = np.flatnonzero(finite >= np.median(window))[settled - 1]
            yield window, window[indices >= ascent_end]


def _spread(returns: Array) -> float:
    """Return the interquartile range."""
    lower, upper = np.quantile(returns, [0.25, 0.75])
    return float(upper - lower)


def _count_below_gap(returns: Array) -> int:
    """Count the returns, fewer than half of all, that lie below a gap much wider than the range of the others."""
    ordered = np.sort(returns)
    most = min((len(ordered) - 1) // 2, len(ordered) - MIN_BULK)
    for count in range(most, 0, -1):
        gap = ordered[count] - ordered[count - 1]
        if gap > max(GAP_RATIO * (ordered[-1] - ordered[count]), ROUNDING * abs(ordered[count])):
            return count
    return 0


def _count_below_fence(returns: Array) -> int:
    if len(returns) < MIN_FENCE_EPISODES:
        return 0
    quartile = np.quantile(returns, 0.25)
    return int((returns < quartile - max(FENCE_RATIO * _spread(returns), ROUNDING * abs(quartile))).sum())
