"""The interquartile mean (IQM) (Agarwal et al. 2021, arXiv 2108.13264)."""

from __future__ import annotations

from typing import TYPE_CHECKING, Any

import numpy as np

if TYPE_CHECKING:
    from slipstream.rollout import Array


def compute_iqm(x: Array) -> Any:
    """Interquartile mean over the first axis of `x` `[n, ...]`: without the lowest and the highest quarter."""
    cut = len(x) // 4
    return np.sort(x, axis=0)[cut : len(x) - cut].mean(0)
