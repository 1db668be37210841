"""The interquartile mean (IQM) and its bootstrap interval (Agarwal et al. 2021, arXiv 2108.13264)."""

from __future__ import annotations

from typing import Any

import numpy as np

from slipstream.rollout import Array


def compute_iqm(x: Array) -> Any:
    """Interquartile mean over the first axis of `x` `[n, ...]`: without the lowest and the highest quarter."""
    cut = len(x) // 4
    return np.sort(x, axis=0)[cut : len(x) - cut].mean(0)


def bootstrap(x: Array, resamples: int = 2000, level: float = 0.95) -> tuple[Any, Any]:
    """Percentile bootstrap interval of the interquartile mean over the first axis of `x` `[n, ...]`."""
    rng = np.random.default_rng(0)
    cut = len(x) // 4
    drawn = np.sort(rng.choice(x, (resamples, len(x))), axis=1)[:, cut : len(x) - cut].mean(1)
    low, high = np.quantile(drawn, [(1 - level) / 2, (1 + level) / 2], axis=0)
    return low, high
