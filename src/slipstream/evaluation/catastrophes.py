"""Finds the rare, very low returns that an evaluation of few episodes may miss.

A return is a catastrophe only in comparison with the episodes of its time, as those of early training are all low.
"""

from __future__ import annotations

from collections.abc import Iterator, Sequence

import numpy as np

from slipstream.rollout import Array

WINDOW = 100  # episodes in which the policy hardly changes
MIN_BULK = 5  # episodes above a gap; the range of fewer is too often small by chance
GAP_RATIO = 2.0  # times that range; returns with an exponential tail have such a gap once in 10,000 windows
FENCE_RATIO = 3.0  # Tukey's "far out": interquartile ranges below the lower quartile, or 4.7 normal deviations
MIN_FENCE_EPISODES = 30  # for quartiles that are accurate enough
SETTLED_EPISODES = 3  # that have reached a level, after which the ascent to it has ended
ROUNDING = 1e-5  # of a return, which is a sum of float32 rewards


def find_catastrophe(returns: Sequence[float], earlier: Sequence[Sequence[float]] = ()) -> float | None:
    """Return the worst catastrophe in `returns` and in the `earlier` series, such as training, if there is one."""
    own = np.asarray(returns, np.float64)
    found = [own.min()] if has_catastrophes(own) else []
    for window, settled in _split_windows(earlier):
        # A long tail says little about a policy that has left those returns behind, whereas a gap does.
        is_comparable = np.median(window) >= np.median(own) - max(np.ptp(own), _spread(window) / 2)
        outliers = np.sort(window)[: max(_count_below_gap(window), is_comparable * _count_below_fence(window))]
        if settled.min() in outliers:
            found.append(settled.min())
    if not found or min(found) >= np.median(own):
        return None
    return float(min(found))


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
