"""Bit flipping: a goal-conditioned task that random exploration almost never solves (Andrychowicz et al. 2017).

In `slipstream/BitFlipping-v0` an action flips one bit. The reward is -1 until the bits equal the goal, which ends the
episode. The time limit is one step per bit.
"""

from __future__ import annotations

from typing import Any

import gymnasium as gym
import numpy as np
from gymnasium import spaces
from numpy.typing import NDArray

from slipstream.config.values import Json
from slipstream.errors import ArgumentError

Seen = dict[str, NDArray[np.float32]]


class BitFlipping(gym.Env[Seen, np.int64]):
    """`bits` of them, to be made equal to a goal in as many steps."""

    def __init__(self, bits: int = 12) -> None:
        if bits < 1:
            raise ArgumentError(f"env_kwargs.bits: {bits} is too small; the minimum is 1")
        self.bits = bits
        each = spaces.Box(0, 1, (bits,), np.float32)
        self.observation_space: Any = spaces.Dict({"observation": each, "achieved_goal": each, "desired_goal": each})
        self.action_space = spaces.Discrete(bits)

    def _see(self) -> Seen:
        return {"observation": self.now.copy(), "achieved_goal": self.now.copy(), "desired_goal": self.goal.copy()}

    def reset(self, *, seed: int | None = None, options: Json | None = None) -> tuple[Seen, dict[str, Any]]:
        """Sample bits and a goal that differs from them."""
        super().reset(seed=seed)
        self.time = 0
        self.now, self.goal = self.np_random.integers(0, 2, (2, self.bits)).astype(np.float32)
        if (self.now == self.goal).all():
            other = self.np_random.integers(self.bits)
            self.goal[other] = 1 - self.goal[other]
        return self._see(), {}

    def step(self, action: object) -> tuple[Seen, float, bool, bool, dict[str, Any]]:
        """Flip a bit."""
        self.now[action] = 1 - self.now[action]
        self.time += 1
        reached = bool(self.compute_terminated(self.now, self.goal, {}))
        reward = float(self.compute_reward(self.now, self.goal, {}))
        return self._see(), reward, reached, self.time >= self.bits, {"is_success": reached}

    def compute_reward(self, achieved_goal: object, desired_goal: object, info: object) -> Any:
        """Return 0 if the goal is reached and -1 otherwise, for one goal or a batch."""
        return -np.any(achieved_goal != desired_goal, axis=-1).astype(np.float32)

    def compute_terminated(self, achieved_goal: object, desired_goal: object, info: object) -> Any:
        """Whether the goal is reached; for one or many."""
        return np.all(achieved_goal == desired_goal, axis=-1)


if "slipstream/BitFlipping-v0" not in gym.registry:
    gym.register("slipstream/BitFlipping-v0", entry_point="slipstream.envs.builtin.bit_flipping:BitFlipping")
