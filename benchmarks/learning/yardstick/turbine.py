"""A problem whose constrained optimum is known.

A turbine with the load a in [0, 1] earns p a at the price p ~ U(0, 1), and wears by a^2. With at most L of wear in T
steps, the best load is proportional to the price, and earns sqrt(L T / 3). The best constant load earns 87 % of that.
"""

from __future__ import annotations

import math
from typing import Any

import gymnasium as gym
import numpy as np

STEPS, LIMIT, LEVELS = 100, 12.0, 11
OPTIMUM = math.sqrt(LIMIT * STEPS / 3)  # that of the discrete loads is 0.3 % lower


class Turbine(gym.Env):
    """`info["cost"]` is the wear, times `unit`."""

    observation_space = gym.spaces.Box(0, 1, (1,))

    def __init__(self, is_discrete: bool = False, unit: float = 1.0) -> None:
        self.is_discrete = is_discrete
        self.unit = unit
        self.action_space = gym.spaces.Discrete(LEVELS) if is_discrete else gym.spaces.Box(0, 1, (1,))

    def reset(self, *, seed: int | None = None, options: Any = None) -> Any:
        super().reset(seed=seed)
        self.prices = self.np_random.random((STEPS + 1, 1), np.float32)
        self.time = 0
        return self.prices[0], {}

    def step(self, action: Any) -> Any:
        load = int(action) / (LEVELS - 1) if self.is_discrete else float(action[0])
        reward = load * self.prices.item(self.time)
        self.time += 1
        return self.prices[self.time], reward, False, self.time == STEPS, {"cost": self.unit * load * load}
