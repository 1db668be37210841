"""Whether the return of training was still rising at its end."""

from __future__ import annotations

import json
import math
from contextlib import suppress
from pathlib import Path
from typing import Literal

import numpy as np

Trend = Literal["improving", "level", "falling", "unknown"]
MIN_EPISODES = 5  # in each quarter
MIN_CHANGE = 0.03  # of the whole range of the return


def find_trend(directory: Path, deviation: float) -> Trend:
    """Compare the last quarter of the steps with the quarter before; `deviation` is that of an episode's return."""
    intervals, counted = [], 0
    with suppress(OSError), (directory / "metrics.jsonl").open("rb") as lines:
        for line in lines:
            with suppress(ValueError, LookupError, TypeError):  # a line without an episode, or one that is cut off
                metrics = json.loads(line)
                new = max(0, metrics["episodes"] - counted)
                intervals.append((metrics["steps"], float(metrics["return_interval"]), new))
                counted = metrics["episodes"]
    if not intervals:
        return "unknown"
    steps, returns, episodes = np.array(intervals).T
    middles = (steps + np.append(0, steps[:-1])) / 2 / max(1, steps[-1])
    earlier, last = episodes * ((middles > 0.5) & (middles <= 0.75)), episodes * (middles > 0.75)
    if min(earlier.sum(), last.sum()) < MIN_EPISODES:
        return "unknown"
    change = np.average(returns, weights=last) - np.average(returns, weights=earlier)
    noise = 2 * deviation * math.sqrt(1 / earlier.sum() + 1 / last.sum())
    if not abs(change) > max(noise, MIN_CHANGE * np.ptp(returns), 1e-6 * np.abs(returns).max()):
        return "level"
    return "improving" if change > 0 else "falling"
