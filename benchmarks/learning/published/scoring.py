"""Plays a simulator's scoring episodes. This loop shares no code with Slipstream's evaluation."""

from __future__ import annotations

import inspect
import random
from collections.abc import Callable
from typing import Any

import gymnasium as gym
import numpy as np

from benchmarks.learning.published.simulators import SIMULATORS

FIRST_SEED = 10_000
Act = Callable[[Any, dict[str, Any]], Any]  # gets the observation and `info`
Begin = Callable[[Any, dict[str, Any]], Act]  # gets the environment and `info` after each reset


class WithoutOptions(gym.Wrapper):
    """Some of the simulators take no `options`."""

    def reset(self, *, seed: int | None = None, options: Any = None) -> Any:
        return self.env.reset(seed=seed)


def open_simulator(name: str, is_scoring: bool = False) -> gym.Env:
    """Open a simulator with Gymnasium's interface."""
    simulator = SIMULATORS[name]
    env = simulator.make_held_out() if is_scoring and simulator.make_held_out else simulator.make()
    if not isinstance(env, gym.Env):
        import shimmy

        env.seed = lambda seed: None  # Shimmy calls it, and gym 0.26 has none
        env = shimmy.GymV21CompatibilityV0(env=env)
    return WithoutOptions(env)


def _seed_global_generators(seed: int) -> None:
    """Several of the simulators draw from them."""
    random.seed(seed)
    np.random.seed(seed)  # noqa: NPY002


def play_simulator(name: str, begin: Begin) -> list[float]:
    """Return the returns of the scoring episodes."""
    _seed_global_generators(0)
    env = open_simulator(name, is_scoring=True)
    returns = []
    for seed in range(FIRST_SEED, FIRST_SEED + SIMULATORS[name].episodes):
        _seed_global_generators(seed)
        obs, info = env.reset(seed=seed)
        act = begin(env, info)
        total = 0.0
        terminated = truncated = False
        while not (terminated or truncated):
            obs, reward, terminated, truncated, info = env.step(act(obs, info))
            total += float(np.sum(reward))
        returns.append(total)
    env.close()
    return returns


def _call_by_names(function: Callable[..., Any], **values: Any) -> Any:
    return function(**{name: values[name] for name in inspect.signature(function).parameters})


def measure_controller(name: str) -> list[float]:
    """Measure the returns of the authors' controller."""
    controller = SIMULATORS[name].controller

    def begin(env: Any, info: dict[str, Any]) -> Act:
        act = _call_by_names(controller, env=env, info=info).act if inspect.isclass(controller) else controller
        return lambda obs, info: _call_by_names(act, obs=obs, info=info, env=env)

    return play_simulator(name, begin)
