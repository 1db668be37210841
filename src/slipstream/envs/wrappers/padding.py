"""Declares `Padded` spaces for `max_rows`. Observations pass unchanged, as the encoder pads them."""

from __future__ import annotations

from typing import Any

from gymnasium import spaces

from slipstream.envs.core.sequences import pad_sequences
from slipstream.envs.wrappers.delegate import Delegate, Reset, Stepped


class PaddedEnv(Delegate):
    """For a single agent."""

    def __init__(self, env: Any, rows: int) -> None:
        super().__init__(env)
        self.observation_space = pad_sequences(env.observation_space, rows)

    def reset(self, **arguments: object) -> Reset:
        """Begin an episode."""
        return self.env.reset(**arguments)  # type: ignore[no-any-return]

    def step(self, action: object) -> Stepped:
        """Step the environment."""
        return self.env.step(action)  # type: ignore[no-any-return]


class PaddedAgents:
    """For a parallel environment of PettingZoo."""

    def __init__(self, env: Any, rows: int) -> None:
        self.env = env
        self.spaces = {agent: pad_sequences(env.observation_space(agent), rows) for agent in env.possible_agents}

    def __getattr__(self, name: str) -> object:
        return getattr(self.env, name)

    def observation_space(self, agent: object) -> spaces.Space[Any]:
        """Return an agent's space."""
        return self.spaces[agent]
