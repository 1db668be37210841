"""Stable-Baselines3's PPO and SAC without tuning, with VecNormalize and a simulator on each core."""

from __future__ import annotations

import math
import os
import time
from functools import partial
from typing import Any

import gymnasium as gym
import numpy as np
import torch
from stable_baselines3 import PPO, SAC
from stable_baselines3.common.vec_env import SubprocVecEnv, VecNormalize

from benchmarks.learning.published.scoring import open_simulator, play_simulator


def adapt_simulator(env: gym.Env) -> Any:
    """Give it flat observations, and actions between -1 and 1."""
    space = env.action_space
    env = gym.wrappers.DtypeObservation(gym.wrappers.FlattenObservation(env), np.float32)
    env = gym.wrappers.TransformReward(env, lambda reward: float(np.sum(reward)))
    if not isinstance(space, gym.spaces.Box):
        return gym.wrappers.TransformAction(env, int, space)
    low, high = np.nan_to_num(space.low, neginf=-1), np.nan_to_num(space.high, posinf=1)  # it refuses infinite bounds
    unit = gym.spaces.Box(-1, 1, space.shape)
    return gym.wrappers.TransformAction(env, lambda action: low + (action + 1) / 2 * (high - low), unit)


def open_adapted_simulator(name: str) -> gym.Env:
    """Open what a worker of `SubprocVecEnv` steps."""
    return adapt_simulator(open_simulator(name))


def measure_peer(name: str, algorithm: str, seed: int, seconds: float) -> dict[str, Any]:
    """Train for so many seconds, which include opening the simulators, and measure the returns."""
    deadline = time.perf_counter() + seconds
    torch.set_num_threads(1)  # the other cores have the simulators
    workers = [partial(open_adapted_simulator, name)] * len(os.sched_getaffinity(0))
    envs = VecNormalize(SubprocVecEnv(workers), norm_reward=algorithm == "PPO")
    try:
        if algorithm == "SAC" and not isinstance(envs.action_space, gym.spaces.Box):
            return {"returns": [math.nan], "steps": 0}
        model = {"PPO": PPO, "SAC": SAC}[algorithm]("MlpPolicy", envs, seed=seed)
        model.learn(10**9, callback=lambda *_: time.perf_counter() < deadline)
    except ValueError:  # its network has become NaN
        return {"returns": [-math.inf], "steps": model.num_timesteps}
    finally:
        envs.close()

    def begin(env: gym.Env, _: Any) -> Any:
        adapted = adapt_simulator(env)

        def act(obs: Any, _: Any) -> Any:
            features = envs.normalize_obs(gym.spaces.flatten(env.observation_space, obs))
            return adapted.action(model.predict(features, deterministic=True)[0])

        return act

    return {"returns": play_simulator(name, begin), "steps": model.num_timesteps}
