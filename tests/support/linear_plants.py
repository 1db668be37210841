"""Linear plants with quadratic costs."""

from __future__ import annotations

from collections import deque
from typing import Any

import gymnasium as gym
import numpy as np
from gymnasium import spaces


class Cart(gym.Env):
    """A position and its speed on top of a hill. The optimal return is about -4."""

    A = np.array([[1.0, 0.1], [0.1, 1.0]])
    B = np.array([[0.0], [0.1]])
    Q = np.diag([1.0, 0.1])
    R = np.array([[0.05]])
    LENGTH = 80
    observation_space = spaces.Box(-np.inf, np.inf, (2,), np.float32)
    action_space = spaces.Box(-8, 8, (1,), np.float32)

    def reset(self, *, seed: int | None = None, options: Any = None) -> Any:
        super().reset(seed=seed)
        self.state = self.np_random.uniform(-0.8, 0.8, 2)
        self.time = 0
        return self.observe(), {}

    def observe(self) -> np.ndarray:
        return self.state.astype(np.float32)

    def step(self, action: Any) -> Any:
        cost = self.state @ self.Q @ self.state + action @ self.R @ action
        self.state = self.A @ self.state + self.B @ action + self.np_random.normal(0, 0.01, 2)
        self.time += 1
        return self.observe(), -float(cost), False, self.time == self.LENGTH, {}


def push_gently(obs: np.ndarray) -> np.ndarray:
    return -1.5 * obs[:1] - 0.5 * obs[1:]


class Runaway(Cart):
    """The same with a strong, unbounded action, and episodes in which random play reaches 1e16."""

    B = 100 * Cart.B
    R = 100**2 * Cart.R
    LENGTH = 400
    action_space = spaces.Box(-np.inf, np.inf, (1,), np.float32)


class Mirrored(Cart):
    """The same through 60 noisy sensors."""

    SENSORS = np.random.default_rng(0).normal(size=(60, 2))
    observation_space = spaces.Box(-np.inf, np.inf, (60,), np.float32)

    def observe(self) -> np.ndarray:
        return (self.SENSORS @ self.state + self.np_random.normal(0, 0.01, 60)).astype(np.float32)


class Delayed(gym.Env):
    """A level that the action reaches after 40 steps. Without control the return is about -160."""

    observation_space = spaces.Box(-np.inf, np.inf, (1,), np.float32)
    action_space = spaces.Box(-1, 1, (1,), np.float32)

    def reset(self, *, seed: int | None = None, options: Any = None) -> Any:
        super().reset(seed=seed)
        self.level = self.np_random.uniform(-1, 1)
        self.pipe = deque([0.0] * 40)
        self.time = 0
        return np.float32([self.level]), {}

    def step(self, action: Any) -> Any:
        self.pipe.append(float(action[0]))
        self.level += 0.2 * self.pipe.popleft() + self.np_random.normal(0, 0.03)
        self.time += 1
        return np.float32([self.level]), -(self.level**2) - 0.01 * float(action[0]) ** 2, False, self.time == 300, {}
