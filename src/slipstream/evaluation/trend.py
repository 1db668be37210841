"""Whether the return of training was still rising at its end."""

from __future__ import annotations

import math
from pathlib import Path

import numpy as np

from slipstream.digits import format_figure
from slipstream.verdict.record import Trend
from slipstream.watch.reader import read_metrics

MIN_EPISODES = 5  # in each quarter
MIN_STANDARD_ERRORS = 3.0  # more than the usual 2, as the episodes of one policy version are not independent
ROUNDING = 1e-6  # of a return


def find_trend(directory: Path, deviation: float) -> tuple[Trend, tuple[float, ...]]:
    """Compare the last quarter of the steps with the quarter before, and return the mean return of both too.

    `deviation` is that of an episode's return.
    """
    intervals = _read_intervals(directory)
    if not intervals:
        return "unknown", ()
    steps, returns, episodes = np.array(intervals).T
    middles = (steps + np.append(0, steps[:-1])) / 2 / max(1, steps[-1])
    earlier = episodes * ((middles > 0.5) & (middles <= 0.75))
    last = episodes * (middles > 0.75)
    if min(earlier.sum(), last.sum()) < MIN_EPISODES:
        return "unknown", ()
    before = float(np.average(returns, weights=earlier))
    after = float(np.average(returns, weights=last))
    error = deviation * math.sqrt(1 / earlier.sum() + 1 / last.sum())
    is_visible = format_figure(before) != format_figure(after)
    if not is_visible or abs(after - before) <= max(MIN_STANDARD_ERRORS * error, ROUNDING * abs(after)):
        return "level", (before, after)
    return "improving" if after > before else "falling", (before, after)


def _read_intervals(directory: Path) -> list[tuple[int, float, int]]:
    """Read the steps, the mean return and the number of episodes of each interval of the metrics."""
    intervals = []
    counted = 0
    for metrics in read_metrics(directory):
        if (mean := metrics.get("return_interval")) is not None:  # else no episode has ended
            if math.isfinite(mean):
                intervals.append((metrics["steps"], mean, max(0, metrics["episodes"] - counted)))
            counted = metrics["episodes"]
    return intervals
