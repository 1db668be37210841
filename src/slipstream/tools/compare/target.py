"""A target return for a comparison without one: close to the best return of any run."""

from __future__ import annotations

import dataclasses
import math
from collections.abc import Sequence

import numpy as np

from slipstream.tools.compare.statistics import Measured

TARGET_FRACTION = 0.9  # of the way from the first mean return to the best
OF_THE_TASK = ("env_kwargs", "scenarios")


def list_task_differences(runs: Sequence[Measured]) -> list[str]:
    """List the options by which the runs' returns in training are of different tasks."""
    return [name for name in OF_THE_TASK if len({run.options.get(name) for run in runs if run.options}) > 1]


def choose_common_target(runs: Sequence[Measured]) -> tuple[float | None, list[Measured]]:
    """The target and each run's cost to reach it; None and the unchanged runs if nothing was learned.

    Means over less than the full window of episodes are ignored: they are noisy and biased towards short episodes.
    """
    most = max((n for r in runs for n in r.curve["episodes"]), default=0)
    full = [np.flatnonzero(np.equal(r.curve["episodes"], most)) for r in runs]
    returns = [np.array(r.curve["return"])[at] for r, at in zip(runs, full, strict=True)]
    known = [x for x in returns if len(x)]
    first = float(np.median([x[0] for x in known])) if known else 0.0
    way = max((float(x.max()) for x in known), default=0.0) - first
    if not 0 < way < math.inf:
        return None, list(runs)
    target = round(first + TARGET_FRACTION * way, 2 - math.floor(math.log10(way)))
    return target, [_to(r, at[x >= target], target) for r, at, x in zip(runs, full, returns, strict=True)]


def _to(run: Measured, reached: np.ndarray, target: float) -> Measured:
    """Truncate a run at the first point of its curve at which the target was `reached`."""
    if run.failure is not None or not len(reached):
        return run
    at = int(reached[0])
    steps, seconds, updates = (run.curve[k][at] for k in ("steps", "wall", "updates"))
    return dataclasses.replace(run, reached=True, steps=steps, seconds=seconds, updates=updates)
