"""Clipping of a gradient to a global norm, on the host. Each network of a team is clipped by itself."""

from __future__ import annotations

import math
from collections.abc import MutableSequence, Sequence

import numpy as np

from slipstream.rollout import Array
from slipstream.store.counters import Counter
from slipstream.twins import compiled_twin


@compiled_twin("nets/kernels/c/store.h")
def clip_gradient(gradient: Array, norm: float, max_norm: float) -> None:
    """Scale a gradient of this norm in place, to a norm of at most `max_norm`; 0 leaves it as it is."""
    if 0 < max_norm < norm:
        gradient *= np.float32(max_norm / norm)


def count_clipping(row: MutableSequence[float], norms: Sequence[float], max_norm: float, times: int = 1) -> None:
    """Add one update to a worker's counters; `norms` are those of the networks before clipping."""
    limit = max_norm or math.inf
    row[Counter.GRADIENT_NORM] += times * math.hypot(*norms)
    row[Counter.GRADIENT_NORM_CLIPPED] += times * math.hypot(*(min(norm, limit) for norm in norms))
    if max(norms) > limit:
        row[Counter.CLIPPED] += times
