"""The first step size around a start, by the one-fifth success rule (Rechenberg 1973)."""

from __future__ import annotations

import numpy as np

from slipstream.rollout import Array

FRACTIONS = np.array([1, 0.3, 0.1, 0.03, 0.01])  # of `algo.step_size`
DIRECTIONS = 8  # for each, in mirrored pairs
POLICIES = 1 + len(FRACTIONS) * DIRECTIONS
SEEDS = 4


def sample_points(start: Array, largest: float, rng: np.random.Generator) -> Array:
    """Return the start, and then the points of each step size."""
    directions = rng.standard_normal((DIRECTIONS // 2, len(start)))
    steps = largest * FRACTIONS[:, None, None] * np.concatenate([directions, -directions])
    return np.vstack([start, start + steps.reshape(-1, len(start))])


def choose_step_size(returns: Array, largest: float) -> float:
    """Return the largest step size at which a fifth of the points are no worse than the start."""
    successes = (returns[1:] >= returns[0]).reshape(len(FRACTIONS), DIRECTIONS).mean(1)
    return float(largest * FRACTIONS[successes >= 0.2].max(initial=FRACTIONS[-1]))
