"""Environments with goals that are learned in seconds."""

from __future__ import annotations

from typing import Any

import gymnasium as gym
import numpy as np
from gymnasium import spaces


class Reach(gym.Env[Any, Any]):
    """A point on a line that is to go to a goal."""

    stride, near, most = 0.2, 0.05, 20  # of a step, of the goal, steps
    one = spaces.Box(-2, 2, (1,), np.float32)
    observation_space = spaces.Dict({"achieved_goal": one, "desired_goal": one, "observation": one})
    action_space = spaces.Box(-1, 1, (1,), np.float32)

    def _seen(self) -> Any:
        return {"achieved_goal": self.at.copy(), "desired_goal": self.goal.copy(), "observation": self.at.copy()}

    def reset(self, *, seed: int | None = None, options: Any = None) -> Any:
        super().reset(seed=seed)
        self.at, self.age = np.zeros(1, np.float32), 0
        self.goal = self.np_random.uniform(-1, 1, 1).astype(np.float32)
        return self._seen(), {}

    def compute_reward(self, reached: Any, wanted: Any, info: Any) -> Any:
        return -(np.linalg.norm(reached - wanted, axis=-1) > self.near).astype(np.float32)

    def step(self, action: Any) -> Any:
        self.at = np.clip(self.at + self.stride * action, -2, 2).astype(np.float32)
        self.age += 1
        reward = float(self.compute_reward(self.at, self.goal, {}))
        return self._seen(), reward, False, self.age >= self.most, {"is_success": reward == 0}
