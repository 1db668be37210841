"""Samples uniformly random actions among those that a mask allows."""

from __future__ import annotations

from collections.abc import Callable

import numpy as np

from slipstream.nets import distributions
from slipstream.rollout import Array

Act = Callable[[Array, Array | None, np.random.Generator], Array]  # from observations and masks to raw actions


def sample_random_actions(head: distributions.Head, rows: int, rng: np.random.Generator, mask: Array | None) -> Array:
    """Raw actions `[rows, ...]`, uniform among those that are allowed."""
    if head.choices:
        return distributions.sample(head, np.zeros((rows, head.parameters), np.float32), rng, mask)
    return rng.uniform(-1, 1, (rows, *head.action_shape)).astype(np.float32)
