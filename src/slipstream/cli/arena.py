"""`slipstream arena` and `slipstream play`: parse, call, print."""

from __future__ import annotations

import sys
from dataclasses import dataclass
from typing import Annotated

from slipstream.cli.json_output import put
from slipstream.cli.parsing import parse_options
from slipstream.config.argument_types import Argument, RunPath


@dataclass(frozen=True)
class ArenaOptions:
    """Play a round-robin tournament of a game between trained policies and programs, and rate them.

    A player is a run directory or checkpoint; RUN:N, that policy with an N-ply search; random; greedy, which takes an
    immediate win and otherwise moves at random; mcts:K, Monte Carlo tree search with K simulations; or perfect, in
    small games. Searching players need a two-player board game of OpenSpiel. FILE.py:NAME is your own controller.
    """

    players: Annotated[tuple[str, ...], Argument("PLAYER", "+", is_positional=True)]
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


def run_arena_command(arguments: list[str]) -> int:
    """Run `slipstream arena`, and return the exit code."""
    a = parse_options(ArenaOptions, arguments, "slipstream arena")
    from slipstream.tools.arena.tournament import arena

    tell = lambda line: print(line, file=sys.stderr, flush=True)  # noqa: E731
    standings = arena(a.players, a.games, a.env, a.seed, a.opening, tell)
    if a.json:
        put(standings.to_dict())
    else:
        print(f"\n{standings.table()}")
    return 0


@dataclass(frozen=True)
class PlayOptions:
    """Play a game against a trained policy, in the terminal."""

    run: RunPath
    """A run directory or checkpoint; RUN:N adds an N-ply search."""
    seat: str = "0"
    """Your seat: the number of a player, from 0, or random."""
    hints: bool = False
    """Show the policy's probabilities or Q-values for your moves."""
    env: str | None = None
    """Your own game as `file.py:Name`, where the run cannot import it."""
    json: bool = False
    """Print one JSON object after the game; the game itself then goes to standard error."""


def play_command(arguments: list[str]) -> int:
    """Run `slipstream play`, and return the exit code."""
    a = parse_options(PlayOptions, arguments, "slipstream play")
    from slipstream.tools.arena import human, players

    policy, write = players.load_player_policy(a.run), sys.stderr if a.json else sys.stdout
    played = human.play_against(policy, a.run, a.seat.lower(), a.hints, sys.stdin, write, a.env)
    if a.json:
        put(played.to_dict())
    return 0
