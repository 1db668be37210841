"""Deep sea: random exploration finds the reward once in 2^size episodes (Osband et al. 2020, bsuite).

The agent descends one row per step, to the left or right; the action mapping differs by cell. Going right has a small
cost, and only going right at every step reaches the reward of 1.
"""

from __future__ import annotations

from typing import Any

import gymnasium as gym
import numpy as np
from gymnasium import spaces

from slipstream.config.values import Json
from slipstream.errors import ArgumentError

COST = 0.01  # of going right all the way


class DeepSea(gym.Env[np.int64, np.int64]):
    """A square of `size` rows; `mapping` seeds the effect of the actions in each cell."""

    def __init__(self, size: int = 10, mapping: int = 0) -> None:
        if size < 1:
            raise ArgumentError(f"env_kwargs.size: {size} is too small; the minimum is 1")
        self.size = size
        self.right = np.random.default_rng(mapping).integers(0, 2, (size, size))
        self.observation_space, self.action_space = spaces.Discrete(size * size), spaces.Discrete(2)
        self.row = self.column = 0

    def _see(self) -> np.int64:
        return np.int64(min(self.row, self.size - 1) * self.size + self.column)

    def reset(self, *, seed: int | None = None, options: Json | None = None) -> tuple[Any, dict[str, Any]]:
        """Begin at the top on the left."""
        super().reset(seed=seed)
        self.row = self.column = 0
        return self._see(), {}

    def step(self, action: object) -> tuple[Any, float, bool, bool, dict[str, Any]]:
        """Sink to the left or right; the last row ends the episode."""
        right, reward, found = bool(action == self.right[self.row, self.column]), 0.0, False
        if right:
            reward -= COST / self.size
            found = self.column == self.size - 1
            reward += float(found)
        self.column = min(self.column + 1, self.size - 1) if right else max(self.column - 1, 0)
        self.row += 1
        return self._see(), reward, self.row == self.size, False, {"is_success": found} if self.row == self.size else {}


for name in ("slipstream/DeepSea-v0", "deep-sea"):
    if name not in gym.registry:
        gym.register(name, entry_point="slipstream.envs.builtin.deep_sea:DeepSea")
