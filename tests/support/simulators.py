"""Environments whose speed or trajectory depends on their index in the run."""

from __future__ import annotations

import time
from typing import Any

import gymnasium as gym
import numpy as np
from gymnasium import spaces


class Drift(gym.Env):
    """An endless deterministic task; each index has its own start, and rewards of its own size."""

    observation_space = spaces.Box(-np.inf, np.inf, (2,), np.float32)
    action_space = spaces.Box(-1, 1, (1,), np.float32)

    def __init__(self, env_index: int = 0, wait: float = 0.0, first_waits: float = 0.0, length: int = 0) -> None:
        self.index, self.length = env_index, length
        self.wait = first_waits if first_waits and env_index == 0 else wait

    def reset(self, *, seed: int | None = None, options: Any = None) -> Any:
        self.x, self.t = 3.0 * self.index, 0
        return self.seen(), {}

    def seen(self) -> np.ndarray:
        return np.float32([self.x, np.sin(3 * self.x + self.index)])

    def step(self, action: Any) -> Any:
        if self.wait:
            time.sleep(self.wait)
        self.x, self.t = 0.9 * self.x + float(action[0]), self.t + 1
        return self.seen(), -(1 + self.index) * abs(self.x - 1), False, self.t == self.length, {}


class Disagreeing(gym.Env):
    """Even indices are fast and reward action 0; odd ones are five times as slow and reward action 1 twice as much.

    The policy cannot tell them apart. Action 1 is better on average, but action 0 over the steps of a given time.
    """

    observation_space = spaces.Box(-1, 1, (1,), np.float32)
    action_space = spaces.Discrete(2)

    def __init__(self, env_index: int = 0) -> None:
        self.slow = env_index % 2

    def reset(self, *, seed: int | None = None, options: Any = None) -> Any:
        return np.zeros(1, np.float32), {}

    def step(self, action: Any) -> Any:
        time.sleep(0.01 if self.slow else 0.002)
        return np.zeros(1, np.float32), float(action == self.slow) * (1 + self.slow), False, False, {}
