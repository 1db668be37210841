"""Stable-Baselines3 as an expert sets it up for a task without tuning.

PPO has VecNormalize, rescaled actions and 8 environments. A task with action masks gets MaskablePPO, and a
goal-conditioned one SAC with HER and the discount and learning rate of rl-baselines3-zoo.
"""

from __future__ import annotations

import math
import time
from collections.abc import Callable
from typing import Any

import gymnasium as gym
import numpy as np
import torch
from sb3_contrib import MaskablePPO
from stable_baselines3 import PPO, SAC, HerReplayBuffer
from stable_baselines3.common.env_util import make_vec_env
from stable_baselines3.common.vec_env import VecNormalize

from benchmarks.learning.suite.scoring import TASKS, Act, measure_return


class MaskFromInfo(gym.Wrapper):
    """Offers `info["action_mask"]` as the method that MaskablePPO calls."""

    def reset(self, **arguments: Any) -> Any:
        obs, self.info = super().reset(**arguments)
        return obs, self.info

    def step(self, action: Any) -> Any:
        *outcome, self.info = super().step(action)
        return *outcome, self.info

    def action_masks(self) -> Any:
        return self.info["action_mask"]


def build_model(make: Callable[[], gym.Env], seed: int) -> tuple[Any, Act]:
    """Return an untrained model, and its deterministic policy in the task's own spaces."""
    example = make()
    space, seen = example.action_space, example.observation_space
    has_mask_in_info = "action_mask" in example.reset(seed=0)[1]
    masked = has_mask_in_info or hasattr(example, "action_masks")
    if isinstance(seen, gym.spaces.Dict) and "desired_goal" in seen.spaces:
        envs = VecNormalize(make_vec_env(make, 1, seed=seed), norm_reward=False)
        options = {"gamma": 0.95, "learning_rate": 1e-3, "learning_starts": 600, "buffer_size": 100_000}
        model = SAC("MultiInputPolicy", envs, replay_buffer_class=HerReplayBuffer, seed=seed, **options)
        return model, lambda env, obs, mask: model.predict(envs.normalize_obs(obs), deterministic=True)[0]

    def convert_action(action: Any) -> Any:
        if not isinstance(space, gym.spaces.Box):
            return int(action) if isinstance(space, gym.spaces.Discrete) else action
        action = action.reshape(space.shape)
        return np.asarray(space.low + (action + 1) / 2 * (space.high - space.low) if bounded else action, space.dtype)

    def make_env() -> gym.Env:
        unit = gym.spaces.Box(-limit, limit, space.shape or (1,)) if isinstance(space, gym.spaces.Box) else space
        # Its rollout buffer has the space's dtype, so integers would truncate the normalized observations.
        floats = gym.wrappers.DtypeObservation(gym.wrappers.FlattenObservation(make()), np.float32)
        env = gym.wrappers.TransformAction(floats, convert_action, unit)
        return MaskFromInfo(env) if has_mask_in_info else env

    def act(env: gym.Env, obs: Any, mask: Any) -> Any:
        features, masks = envs.normalize_obs(gym.spaces.flatten(seen, obs)), {"action_masks": mask} if masked else {}
        return convert_action(model.predict(features, deterministic=True, **masks)[0])

    bounded = isinstance(space, gym.spaces.Box) and space.is_bounded()
    limit = 1.0 if bounded else 1e6  # it refuses infinite bounds
    envs = VecNormalize(make_vec_env(make_env, 8, seed=seed))
    model = (MaskablePPO if masked else PPO)("MlpPolicy", envs, n_steps=256, seed=seed)
    return model, act


def measure_peer(name: str, seed: int, seconds: float = 0.0) -> tuple[float, float]:
    """Measure the return after the task's steps, and after `seconds` of training.

    The learning rate is constant, so one run gives both. Imports, construction and evaluation are not timed.
    """
    torch.set_num_threads(1)  # faster than two with small networks
    (model, act), used = build_model(TASKS[name].make, seed), 0.0
    by_steps, by_time = None, None if seconds else math.nan
    while by_steps is None or by_time is None:
        begun = time.perf_counter()
        model.learn(100, reset_num_timesteps=not model.num_timesteps)  # PPO finishes its rollout
        used += time.perf_counter() - begun
        if by_steps is None and model.num_timesteps >= TASKS[name].steps:
            by_steps = measure_return(name, act)
        if by_time is None and used >= seconds:
            by_time = measure_return(name, act)
    return by_steps, by_time
