"""Shorter training episodes: an agent that reaches its goal early sees little new afterwards."""

from __future__ import annotations

from collections.abc import Callable
from typing import Any

from slipstream.envs.core.costs import move_cost_to_info
from slipstream.envs.families.gym import EnvFactory
from slipstream.envs.wrappers.delegate import Delegate, Reset, Stepped


class TimeLimit(Delegate):
    """Truncates episodes. The names are those of Gymnasium's wrapper, as the fingerprints of stored runs hold them."""

    def __init__(self, env: Any, max_episode_steps: int) -> None:
        super().__init__(env)
        self._max_episode_steps = max_episode_steps
        self._elapsed_steps = 0

    def reset(self, **arguments: object) -> Reset:
        """Begin an episode."""
        self._elapsed_steps = 0
        return self.env.reset(**arguments)  # type: ignore[no-any-return]

    def step(self, action: object) -> Stepped:
        """Step the environment."""
        obs, reward, terminated, truncated, info = move_cost_to_info(self.env.step(action))
        self._elapsed_steps += 1
        return obs, reward, terminated, self._elapsed_steps >= self._max_episode_steps or truncated, info


class Shortened:
    """A factory of environments whose episodes are truncated after `steps`. Raises as `EnvFactory`."""

    def __init__(self, env: str | Callable[..., Any], steps: int) -> None:
        self.make, self.steps = env if callable(env) else EnvFactory(env), steps

    def __call__(self, **kwargs: object) -> TimeLimit:
        """Make one environment."""
        return TimeLimit(self.make(**kwargs), self.steps)

    def __str__(self) -> str:
        return str(self.make)
