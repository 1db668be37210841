"""Shorter training episodes: an agent that reaches its goal early sees little new afterwards."""

from __future__ import annotations

from collections.abc import Callable
from typing import Any

import gymnasium as gym

from slipstream.envs.families.gym import EnvFactory


class Shortened:
    """A factory of environments whose episodes are truncated after `steps`. Raises as `EnvFactory`."""

    def __init__(self, env: str | Callable[..., Any], steps: int) -> None:
        self.make, self.steps = env if callable(env) else EnvFactory(env), steps

    def __call__(self, **kwargs: object) -> gym.Env[Any, Any]:
        """Make one environment."""
        made: gym.Env[Any, Any] = gym.wrappers.TimeLimit(self.make(**kwargs), self.steps)
        return made

    def __str__(self) -> str:
        return str(self.make)
