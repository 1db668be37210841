"""A plant of TargetGym as one compiled batch, with Gymnasium's vector interface."""

from __future__ import annotations

from typing import Any

import gymnasium as gym
import numpy as np

from benchmarks.learning.published.plants import compile_plant

FIRST_SEED = 100  # the author's episodes have lower ones


class Plants(gym.vector.VectorEnv):
    """It takes one seed for all copies, and resets them within a step, as most batched simulators do."""

    def __init__(self, name: str, copies: int) -> None:
        import jax

        plant = compile_plant(name)
        self.metadata = {"autoreset_mode": gym.vector.AutoresetMode.SAME_STEP}
        self.num_envs = copies
        self.single_observation_space = plant.observation_space
        self.single_action_space = plant.action_space
        self.length = plant.length
        self.begin = jax.jit(jax.vmap(plant.reset))
        self.advance = jax.jit(jax.vmap(plant.step))

    def _draw_starts(self) -> list[np.ndarray]:
        seeds = self.np_random.integers(FIRST_SEED, 2**31, self.num_envs, dtype=np.int32)
        return [np.asarray(part) for part in self.begin(seeds)]

    def reset(self, *, seed: Any = None, options: Any = None) -> tuple[np.ndarray, dict[str, Any]]:
        """Begin an episode in every copy."""
        super().reset(seed=seed)
        self.keys, obs, self.bits = self._draw_starts()
        self.ages = np.zeros(self.num_envs, int)
        return obs.astype(np.float32), {}

    def step(self, actions: np.ndarray) -> tuple[Any, ...]:
        """Step every copy."""
        results, self.bits = self.advance(self.keys, self.bits, np.asarray(actions, np.float32))
        obs, reward, terminated = np.split(np.asarray(results, np.float32), [-2, -1], axis=1)
        self.ages += 1
        truncated = self.ages >= self.length
        ended = (terminated[:, 0] > 0) | truncated
        info = {}
        if ended.any():
            info["final_obs"] = obs
            pairs = zip(self._draw_starts(), (self.keys, obs, self.bits), strict=True)
            self.keys, obs, self.bits = (np.where(ended[:, None], new, old) for new, old in pairs)
            self.ages[ended] = 0
        return obs, reward[:, 0], terminated[:, 0] > 0, truncated, info
