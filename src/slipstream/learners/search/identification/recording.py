"""One episode in a worker: its rows and costs, and the noise that excites the plant."""

from __future__ import annotations

import math

import numpy as np

from slipstream.rollout import Array

MAX_ROWS = 1_001  # of an episode's beginning; its return counts whole
NOISE_RANGE = 100  # the largest standard deviation over the smallest
MEMORIES = (0.0, 0.9)  # of the autoregressive noise
LENGTHS = (25, 25, 50, 250)  # most are short, as an unstable plant is linear only at first
MEAN_LENGTH = sum(LENGTHS) / len(LENGTHS)


class Recording:
    """Collects the rows (observation, action, cost). With `noise`, the seed decides how the episode is excited.

    Attributes:
        limit: the steps after which an excited episode is cut; 0 for any other.
    """

    def __init__(self, obs: Array, actions: int, seed: int, noise: float = 0.0) -> None:
        self.rows = [np.concatenate([obs.ravel(), np.zeros(actions + 1)])]
        self.limit = 0
        self.shocks = np.zeros((0, actions))
        if noise:
            rng = np.random.default_rng([seed, 2])
            size = noise * NOISE_RANGE ** -rng.random()
            memory = float(rng.choice(MEMORIES))
            self.limit = int(rng.choice(LENGTHS))
            self.shocks = size * rng.standard_normal((self.limit, actions))
            for t in range(1, self.limit):
                self.shocks[t] = memory * self.shocks[t - 1] + math.sqrt(1 - memory**2) * self.shocks[t]

    def get_noise(self) -> Array:
        """Return the noise of an excited episode's next action."""
        return np.asarray(self.shocks[len(self.rows) - 1])

    def add(self, obs: Array, action: Array, reward: float) -> None:
        """Add a step that has not terminated the episode: a crash or a bonus is no part of a quadratic cost."""
        if len(self.rows) < MAX_ROWS:
            self.rows.append(np.concatenate([obs.ravel(), action, [-reward]]))


def trim_rows(rows: Array) -> Array:
    """Return the rows before the first that is padding, or has diverged."""
    is_usable = (np.abs(rows) < 1e15).all(1)
    return rows if is_usable.all() else rows[: int(is_usable.argmin())]
