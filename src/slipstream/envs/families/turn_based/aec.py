"""A PettingZoo environment with the agent environment cycle (AEC) API as a `TurnGame`."""

from __future__ import annotations

from typing import Any

import numpy as np

from slipstream.envs.core import infos
from slipstream.envs.core.spaces import Space
from slipstream.envs.families.turn_based import text_image
from slipstream.envs.families.turn_based.game import MAX_MOVES
from slipstream.errors import ConfigError, unknown

CHECKS = ("OrderEnforcingWrapper", "AssertOutOfBoundsWrapper", "TerminateIllegalWrapper")  # of moves that we never make
INFORMATION = ("perfect", "imperfect")
CARD_GAMES = ("leduc_holdem", "texas_holdem", "gin_rummy")  # PettingZoo's own do not state their information


def find_aec_env(env: object) -> Any:
    """The AEC environment in `env`, unless its agents act at the same time or it is none."""
    if type(env).__name__ == "turn_based_aec_to_parallel_wrapper":
        return env.aec_env  # type: ignore[attr-defined]
    cycle = hasattr(env, "agent_iter") or (hasattr(env, "observe") and callable(getattr(env, "action_space", None)))
    return env if cycle and not getattr(env, "metadata", {}).get("is_parallelizable", False) else None


class AecGame:
    """See `TurnGame`.

    Attributes:
        alternating: its metadata declare a two-player zero-sum game of perfect information.
    """

    turns = True

    def __init__(self, made: Any) -> None:
        """Raises ConfigError where it has no `possible_agents`, or invalid metadata."""
        self.wrapped, env = made, find_aec_env(made)
        while type(env).__name__ in CHECKS:
            env = env.env
        self.env, about = env, dict(getattr(env, "metadata", None) or {})
        self.name = about.get("name") or type(getattr(env, "unwrapped", env)).__name__
        if not getattr(env, "possible_agents", None):
            raise ConfigError(f"env: {self.name} has no possible_agents; a row is kept for each player there may be")
        self.possible_agents = list(env.possible_agents)
        self.place = {agent: i for i, agent in enumerate(self.possible_agents)}
        information = about.get("information", "imperfect" if self.name.startswith(CARD_GAMES) else None)
        if information not in (None, *INFORMATION):
            raise unknown("env: metadata['information']", str(information), list(INFORMATION))
        self.mixed_strategies = information == "imperfect" and len(self.place) > 1 and about.get("zero_sum", True)
        self.alternating = information == "perfect" and len(self.place) == 2 and bool(about.get("zero_sum"))
        self.most_moves = int(about.get("max_moves", MAX_MOVES))
        self.writes = "ansi" in about.get("render_modes", ())
        self.draws = "rgb_array" in about.get("render_modes", ())
        self.render_mode = getattr(env, "render_mode", None) if self.draws else "rgb_array"  # else its text is drawn
        self.metadata = {"render_fps": 2, **about, "render_modes": [*{*about.get("render_modes", ()), "rgb_array"}]}
        self.mover = -1
        self.left: dict[int, Any] = {}
        self.infos: dict[Any, dict[str, Any]] = {}

    def observation_space(self, agent: Any) -> Space:
        """Return a player's observation space."""
        return self.env.observation_space(agent)  # type: ignore[no-any-return]

    def action_space(self, agent: Any) -> Space:
        """Return a player's action space."""
        return self.env.action_space(agent)  # type: ignore[no-any-return]

    def begin(self, seed: int) -> None:
        """Begin a game."""
        self.env.reset(seed=seed)
        self.left = {}
        self._find_mover()

    def _find_mover(self) -> None:
        """Find the next mover, taking the final steps that the API requires of players who have left."""
        env = self.env
        self.infos = dict(getattr(env, "infos", {}))
        out = [a for a in env.agents if env.terminations[a] or env.truncations[a]]
        for agent in out:
            self.left.setdefault(self._get_player_index(agent), None if env.terminations[agent] else env.observe(agent))
        if len(out) == len(env.agents):
            self.mover = -1
            return
        for _ in out:
            if env.agent_selection in out:
                env.step(None)
        self.mover = self._get_player_index(env.agent_selection)
        if env.agent_selection in out:
            raise ConfigError(
                f"env: player {env.agent_selection!r} has left the game but stays selected after step(None); call "
                "self._was_dead_step(action) in step"
            )
        self.left.pop(self.mover, None)  # it may have joined again

    def _get_player_index(self, agent: object) -> int:
        if agent not in self.place:
            raise ConfigError(f"env: player {agent!r} is not among possible_agents {self.possible_agents}")
        return self.place[agent]

    def observe(self) -> tuple[Any, Any]:
        """The mover's observation and action mask, which is in the observation or in its `info`."""
        agent = self.possible_agents[self.mover]
        obs = self.env.observe(agent)
        masked = isinstance(obs, dict) and infos.MASK in obs
        return obs, obs[infos.MASK] if masked else getattr(self.env, "infos", {}).get(agent, {}).get(infos.MASK)

    def move(self, action: Any) -> list[float]:
        """Make a legal move; returns every player's reward for it."""
        self.env.step(action)
        rewards = [infos.as_reward(self.env.rewards.get(agent, 0.0)) for agent in self.possible_agents]
        self._find_mover()
        return rewards

    def info(self, player: int) -> dict[str, Any]:
        """A player's `info` after the last move."""
        return self.infos.get(self.possible_agents[player], {})

    def text(self, player: int | None = None) -> str:
        """Return the environment's text rendering, or the observation if the text may reveal hidden information."""
        inner = getattr(self.env, "unwrapped", self.env)
        if self.writes and (player is None or not self.mixed_strategies):
            mode, inner.render_mode = getattr(inner, "render_mode", None), "ansi"
            try:
                return str(inner.render())
            finally:
                inner.render_mode = mode
        agent = self.possible_agents[max(self.mover, 0) if player is None else player]
        obs = self.env.observe(agent)
        parts = {k: v for k, v in obs.items() if k != infos.MASK} if isinstance(obs, dict) else {"observation": obs}
        return "\n".join(f"{name} of {agent}:\n{_format_array(np.asarray(value))}" for name, value in parts.items())

    def move_name(self, action: int) -> str:
        """Return the environment's `action_name(action)`, if it has that method."""
        name = getattr(getattr(self.env, "unwrapped", self.env), "action_name", None)
        return str(name(action)) if callable(name) else ""

    def render(self) -> Any:
        """The environment's own image, or its text as one."""
        return self.env.render() if self.draws else text_image.draw_text(self.text())

    def close(self) -> None:
        """Close the environment."""
        getattr(self.env, "close", lambda: None)()


def _format_array(value: Any) -> str:
    """An array as text; of a board with planes of flags, the number of each cell's first set plane."""
    axis = _find_axis_of_planes(value.shape) if value.ndim == 3 and np.isin(value, (0, 1)).all() else None
    if axis is not None:
        value = np.moveaxis(value, axis, -1)
        value = value * ~value.all((0, 1))  # a full plane is a flag, such as whose turn it is
        marks = np.where(value.any(-1), value.argmax(-1).astype(str), ".")
        return "\n".join(" ".join(f"{mark:>2}" for mark in row) for row in marks)
    return str(value.astype(int) if value.dtype == bool else value)


def _find_axis_of_planes(shape: tuple[int, ...]) -> int | None:
    """Take two equal axes for the sides of a board, and else the shorter end for its planes; None if both ends fit."""
    first, middle, last = shape
    if first == last:
        return None
    if middle in (first, last):
        return 2 if middle == first else 0
    return 0 if first < last else 2
