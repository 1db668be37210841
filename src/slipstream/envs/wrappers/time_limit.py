"""Shorter training episodes: an agent that reaches its goal early sees little new afterwards."""

from __future__ import annotations

from collections.abc import Callable
from typing import Any

import gymnasium as gym

from slipstream.envs.core.costs import move_cost_to_info
from slipstream.envs.families.gym import EnvFactory
from slipstream.envs.wrappers.delegate import Stepped


class TimeLimit(gym.wrappers.TimeLimit):  # type: ignore[misc]
    """Gymnasium's wrapper, for steps with a cost too."""

    _elapsed_steps: Any

    def step(self, action: object) -> Stepped:
        """Step the environment."""
        obs, reward, terminated, truncated, info = move_cost_to_info(self.env.step(action))
        self._elapsed_steps += 1
        return obs, reward, terminated, self._elapsed_steps >= self._max_episode_steps or truncated, info


class Shortened:
    """A factory of environments whose episodes are truncated after `steps`. Raises as `EnvFactory`."""

    def __init__(self, env: str | Callable[..., Any], steps: int) -> None:
        self.make, self.steps = env if callable(env) else EnvFactory(env), steps

    def __call__(self, **kwargs: object) -> gym.Env[Any, Any]:
        """Make one environment."""
        made: gym.Env[Any, Any] = TimeLimit(self.make(**kwargs), self.steps)
        return made

    def __str__(self) -> str:
        return str(self.make)
