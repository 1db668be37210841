"""`slipstream arena` and `slipstream play`: parse, call, print."""

from __future__ import annotations

import sys
from dataclasses import dataclass
from typing import Annotated, Literal

import tyro

from slipstream.commands.arguments import RunPath
from slipstream.commands.json_output import put


@dataclass(frozen=True)
class ArenaOptions:
    """Play a round-robin tournament of a board game between trained policies and programs, and rate them.

    A player is a run directory or checkpoint; RUN:N, that policy with an N-ply search; random; greedy, which takes an
    immediate win and otherwise moves at random; mcts:K, Monte Carlo tree search with K simulations; or perfect, in
    small games.
    """

    players: Annotated[
        tyro.conf.Positional[tuple[str, ...]], tyro.conf.arg(metavar="PLAYER [PLAYER ...]", help_behavior_hint="")
    ]
    """Two or more players."""
    games: int = 1000
    """Games for each pair of players; an even number, half from each seat."""
    env: str | None = None
    """The game; default: that of the first run."""
    seed: int = 0
    """Seed of the openings, chance events and players."""
    opening: int | None = None
    """Random opening moves in each game; default: 0, or 2 between two deterministic policies."""
    json: bool = False
    """Print one JSON object."""


def arena_command(arguments: list[str]) -> int:
    """`slipstream arena PLAYER PLAYER ...`; returns the exit code."""
    a = tyro.cli(ArenaOptions, args=arguments, prog="slipstream arena")
    from slipstream.commands.arena.tournament import arena

    tell = lambda line: print(line, file=sys.stderr, flush=True)  # noqa: E731
    found = arena(a.players, a.games, a.env, a.seed, a.opening, tell)
    if a.json:
        put(found.to_dict())
    else:
        print(f"\n{found.table()}")
    return 0


@dataclass(frozen=True)
class PlayOptions:
    """Play a board game against a trained policy, in the terminal."""

    run: RunPath
    """A run directory or checkpoint; RUN:N adds an N-ply search."""
    seat: Literal["0", "1", "random"] = "0"
    """Your seat; player 0 moves first."""
    hints: bool = False
    """Show the policy's probabilities or Q-values for your moves."""
    json: bool = False
    """Print one JSON object after the game; the game itself then goes to standard error."""


def play_command(arguments: list[str]) -> int:
    """`slipstream play RUN`; returns the exit code."""
    a = tyro.cli(PlayOptions, args=arguments, prog="slipstream play")
    from slipstream.commands.arena.human import against

    played = against(a.run, a.seat, a.hints, sys.stdin, sys.stderr if a.json else sys.stdout)
    if a.json:
        put(played.to_dict())
    return 0
