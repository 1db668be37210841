"""Simulators that step a batch in one call, and controllers for them."""

from __future__ import annotations

import time
from typing import Any

import gymnasium as gym
import numpy as np
from gymnasium.vector import AutoresetMode

LENGTH = 20
POSITION = gym.spaces.Box(-np.inf, np.inf, (2,), np.float32)
FORCE = gym.spaces.Box(-1.0, 1.0, (1,), np.float32)


class Carts(gym.vector.VectorEnv):
    """Each cart is to reach 0 against a constant wind. It observes its position and its age."""

    def __init__(self, copies: int = 64, keeps_finals: bool = True, call_seconds: float = 0.0) -> None:
        self.num_envs = copies
        self.metadata = {"autoreset_mode": AutoresetMode.SAME_STEP}
        self.single_observation_space = POSITION
        self.single_action_space = FORCE
        self.keeps_finals = keeps_finals
        self.call_seconds = call_seconds

    def observe(self) -> Any:
        return np.stack([self.x, self.ages / LENGTH], 1).astype(np.float32)

    def reset(self, *, seed: Any = None, options: Any = None) -> tuple[Any, dict[str, Any]]:
        self.rng = np.random.default_rng(seed)
        self.x = self.rng.uniform(-1, 1, self.num_envs)
        self.ages = np.zeros(self.num_envs, int)
        return self.observe(), {}

    def step(self, actions: Any) -> tuple[Any, ...]:
        end = time.process_time() + self.call_seconds
        while time.process_time() < end:
            pass
        self.x = self.x + 0.3 * actions[:, 0] + 0.05
        self.ages += 1
        reward = -np.abs(self.x)
        terminated, truncated = np.abs(self.x) > 3, self.ages >= LENGTH
        info = {"final_obs": self.observe()} if self.keeps_finals else {}
        ended = terminated | truncated
        self.x = np.where(ended, self.rng.uniform(-1, 1, self.num_envs), self.x)
        self.ages[ended] = 0
        return self.observe(), reward, terminated, truncated, info


class IsaacCarts(gym.Env):
    """As Isaac Lab's environments are: tensors in buffers that it reuses, two groups, and no last observations."""

    is_vector_env = True

    def __init__(self, copies: int = 64, device_of_torch: str = "") -> None:
        import torch

        self.torch = torch
        self.carts = Carts(copies, keeps_finals=False)
        self.num_envs = copies
        self.device = "cpu"
        self.single_observation_space = gym.spaces.Dict(policy=POSITION, critic=gym.spaces.Box(-9, 9, (3,)))
        self.single_action_space = FORCE
        self.observation_space = gym.vector.utils.batch_space(self.single_observation_space, copies)
        self.action_space = gym.vector.utils.batch_space(FORCE, copies)
        self.buffers = {"policy": torch.zeros(copies, 2, device="cpu"), "critic": torch.zeros(copies, 3, device="cpu")}
        if device_of_torch:
            torch.set_default_device(device_of_torch)

    def _fill(self, obs: Any) -> dict[str, Any]:
        self.buffers["policy"][:] = self.torch.from_numpy(obs)
        self.buffers["critic"][:] = self.torch.from_numpy(np.tile(2 * obs[:, :1], 3))
        return self.buffers

    def reset(self, *, seed: Any = None, options: Any = None) -> tuple[Any, dict[str, Any]]:
        return self._fill(self.carts.reset(seed=seed)[0]), {}

    def step(self, action: Any) -> tuple[Any, ...]:
        obs, *results, _ = self.carts.step(action.to(self.device).numpy())
        log = {"distance": self.torch.from_numpy(np.abs(obs[:, 0])).mean()}
        return self._fill(obs), *map(self.torch.from_numpy, results), {"log": log}


class PI:
    """It takes one observation or a batch. Its first call is special, and its gains are too low."""

    def __init__(self, kp: float = 0.3, ki: float = 0.01) -> None:
        self.kp = kp
        self.ki = ki
        self.integral = None

    def act(self, obs: Any) -> Any:
        x = (obs["policy"] if isinstance(obs, dict) else obs)[..., 0]
        self.integral = 2 * x if self.integral is None else self.integral + x
        return (-self.kp * x - self.ki * self.integral)[..., None]
