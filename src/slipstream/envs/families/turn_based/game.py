"""One game in progress, whatever library has its rules."""

from __future__ import annotations

from typing import Any, Protocol

import numpy as np

from slipstream.envs.core.spaces import Space
from slipstream.errors import ConfigError

MAX_MOVES = 5_000  # of a game that does not state its own limit


class TurnGame(Protocol):
    """A game in turns. Players are numbered in the order of `possible_agents`; chance moves by itself.

    Attributes:
        turns: True; tells `Agents` that players wait for each other.
        mixed_strategies: the players compete and have hidden information, so good policies are stochastic.
        most_moves: after which the game is taken never to end.
        mover: the player to move; -1 when the game is over.
        left: the players who are out of the game, each with its last observation if it was truncated, else None.
    """

    turns: bool
    mixed_strategies: bool
    most_moves: int
    possible_agents: list[Any]
    metadata: dict[str, Any]
    mover: int
    left: dict[int, Any]

    def observation_space(self, agent: Any) -> Space:
        """Return a player's observation space."""

    def action_space(self, agent: Any) -> Space:
        """Return a player's action space."""

    def begin(self, seed: int) -> None:
        """Begin a game."""

    def observe(self) -> tuple[Any, Any]:
        """The mover's observation and action mask; the mask is None if every action is legal."""

    def move(self, action: Any) -> list[float]:
        """Make a legal move; returns every player's reward for it."""

    def info(self, player: int) -> dict[str, Any]:
        """Return a player's `info` after a move."""

    def text(self, player: int | None = None) -> str:
        """The position as a player may see it; None: as a spectator does."""

    def move_name(self, action: int) -> str:
        """Return the game's name for a move of the mover, which may be empty."""

    def render(self) -> Any:
        """An image of the position."""

    def close(self) -> None:
        """Close the game."""


def check_move(game: TurnGame, mask: Any, moves: int) -> None:
    """Raise ConfigError if the mover has no legal move, or the game has not ended in time."""
    player = game.possible_agents[game.mover]
    if mask is not None and not np.count_nonzero(mask):
        raise ConfigError(
            f"env: player {player!r} is to move after {moves} moves, but its action_mask allows no move; end the game "
            "there, skip its turn, or give it a move that passes"
        )
    if moves >= game.most_moves:
        raise ConfigError(
            f"env: the game has not ended after {moves:,} moves, with player {player!r} to move; set terminations or "
            "truncations for every player, or raise metadata['max_moves']"
        )
