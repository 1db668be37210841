"""The interquartile mean (IQM) (Agarwal et al. 2021, arXiv 2108.13264)."""

from __future__ import annotations

from typing import TYPE_CHECKING, Any

import numpy as np

from slipstream.verdict.statistics.intervals import RESAMPLES, TAIL, find_central_interval

if TYPE_CHECKING:
    from slipstream.rollout import Array


def compute_iqm(x: Array) -> Any:
    """Interquartile mean over the first axis of `x` `[n, ...]`: without the lowest and the highest quarter."""
    cut = len(x) // 4
    return np.sort(x, axis=0)[cut : len(x) - cut].mean(0)


def bootstrap_iqm(values: Array, resamples: int = RESAMPLES, level: float = 1 - 2 * TAIL) -> tuple[Array, Array]:
    """Return the percentile bootstrap interval of the interquartile mean over the first axis of `values`."""
    samples = np.random.default_rng(0).choice(values, (resamples, len(values)))
    return find_central_interval(compute_iqm(samples.swapaxes(0, 1)), level)
