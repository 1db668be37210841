"""A round-robin tournament: the games, the ratings and their table."""

from __future__ import annotations

from collections.abc import Callable, Sequence
from contextlib import ExitStack, closing
from dataclasses import dataclass
from functools import partial
from itertools import combinations
from typing import Any

import numpy as np

from slipstream.config.machine import use_one_thread
from slipstream.config.values import Json
from slipstream.envs.families.board_games import rows as boards
from slipstream.envs.families.board_games.programs import BoardPlayer, is_program
from slipstream.envs.families.turn_based import spiel
from slipstream.errors import ConfigError
from slipstream.policies.policy import Policy
from slipstream.tools.arena import exploitability, seats, turn_matches
from slipstream.tools.arena.elo import Rating, rate_players
from slipstream.tools.arena.match import MatchScore, check, play_games
from slipstream.tools.arena.nash import compute_nash_conv
from slipstream.tools.arena.players import load_player_policy, make_player


@dataclass(frozen=True)
class Arena:
    """The games of some players against each other.

    Attributes:
        games: between each two of them.
        players: their names.
        trained: checkpoint and steps of those that were trained.
        matches: the results of players i < j, from i's side.
        ratings: of each.
        nash: NashConv, where it can be computed.
        unknown: why it cannot be computed for other trained players.
        seats: the players of one game.
        by_return: the players are ranked by mean return, as in poker, where winning more hands may lose chips.
    """

    env: str
    games: int
    seed: int
    players: list[str]
    trained: dict[int, tuple[str, int]]
    matches: dict[tuple[int, int], MatchScore]
    ratings: list[Rating]
    nash: dict[int, float]
    unknown: list[str]
    seats: int = 2
    by_return: bool = False

    def score(self, i: int, j: int) -> float:
        """The fraction of the points that i has won against j."""
        return self.matches[i, j].score if i < j else 1 - self.matches[j, i].score

    def counts(self, i: int) -> tuple[int, int, int]:
        """Wins, draws and losses of a player in all its games."""
        own = [m.counts if i == a else m.counts[::-1] for (a, b), m in self.matches.items() if i in (a, b)]
        wins, draws, losses = (sum(c) for c in zip(*own, strict=True))
        return wins, draws, losses

    def mean_return(self, i: int) -> float | None:
        """A player's mean return over its matches; None in board games, where only the result counts."""
        own = [m.returns[pair.index(i)] for pair, m in self.matches.items() if i in pair and m.returns]
        return float(np.mean(own)) if own else None

    def to_dict(self) -> Json:
        """Return the fields as a JSON-compatible dict."""
        rows = []
        for i, name in enumerate(self.players):
            checkpoint, steps = self.trained.get(i, (None, None))
            wins, draws, losses = self.counts(i)
            rows.append(
                {
                    "name": name,
                    "checkpoint": checkpoint,
                    "steps": steps,
                    "wins": wins,
                    "draws": draws,
                    "losses": losses,
                    **self.ratings[i].to_dict(),
                    "nash_conv": self.nash.get(i),
                    "exploitability": self.nash[i] / self.seats if i in self.nash else None,
                    "mean_return": self.mean_return(i),
                }
            )
        matches = [{"a": self.players[i], "b": self.players[j], **m.to_dict()} for (i, j), m in self.matches.items()]
        return {"env": self.env, "games": self.games, "seed": self.seed, "players": rows, "matches": matches}

    def table(self) -> str:
        """The players, best first, and how their games went, as text."""
        merit = [(self.mean_return(i) or 0.0) if self.by_return else r.elo for i, r in enumerate(self.ratings)]
        order = sorted(range(len(self.players)), key=lambda i: -merit[i])
        width = max(6, *(len(name) for name in self.players))
        head = "".join(f"{k:>7}" for k in range(1, len(order) + 1))
        last = "" if self.mean_return(0) is None else "   return"
        if self.nash:
            last += "  NashConv  exploitability"
        lines = [
            f"{self.env}: {self.games:,} games between each two players, half from each seat; seed {self.seed}",
            "",
            f"    {'player':<{width}}{head}    wins   draws  losses     Elo  95 % interval{last}",
        ]
        for k, i in enumerate(order, 1):
            cells = "".join("      -" if i == j else f"{100 * self.score(i, j):>7.1f}" for j in order)
            r = self.ratings[i]
            counts = "".join(f"{n:>8,}" for n in self.counts(i))
            interval = f"{r.low:.0f} to {r.high:.0f}"
            nash = "" if (mean := self.mean_return(i)) is None else f"{mean:>9.3f}"
            nash += f"{self.nash[i]:>10.3f}{self.nash[i] / self.seats:>16.3f}" if i in self.nash else ""
            lines.append(f"{k:>2}  {self.players[i]:<{width}}{cells}{counts}{r.elo:>8.0f}{interval:>15}{nash}")
        return "\n".join([*lines, "", *self._list_notes(order)])

    def _list_notes(self, order: list[int]) -> list[str]:
        origin = "random is 0" if "random" in self.players else "the mean is 0"
        notes = [
            "Columns 1, 2, ...: % of the points the row's player made against that one; a draw is half a point.",
            f"Elo: {origin}; the intervals are by bootstrap over pairs of games, one from each seat.",
        ]
        place = {i: k for k, i in enumerate(order, 1)}
        numbered = {(min(place[i], place[j]), max(place[i], place[j])): m for (i, j), m in self.matches.items()}
        varied = [f"{a}-{b}" for (a, b), m in sorted(numbered.items()) if m.varied]
        plies = max(m.opening for m in self.matches.values())
        if varied:
            notes.append(
                f"{', '.join(varied)}: both are deterministic, so these games begin with {plies} random moves, "
                "each beginning played from both seats."
            )
        elif plies:
            notes.append(f"All games begin with {plies} random moves, each beginning played from both seats.")
        if self.nash:
            notes.append(
                "NashConv: what best responses gain, summed over the seats (exploitability: averaged); 0 is optimal."
            )
        if self.by_return:
            notes.append("The order is by mean return: scores and Elo count games won, whatever their stakes.")
        if self.seats > 2:
            notes.append(
                "In each game one player has one seat and the other all the rest; the higher mean return wins."
            )
        return [*notes, *self.unknown]


@use_one_thread()
def arena(
    specs: Sequence[str | Policy],
    games: int = 1000,
    env: str | None = None,
    seed: int = 0,
    opening: int | None = None,
    tell: Callable[[str], None] = lambda line: None,
) -> Arena:
    """Play a round-robin tournament.

    Args:
        specs: two players or more, see `players.make_player`.
        games: between each two, an even number.
        env: the game; default: that of the first run among the players.
        seed: the random seed.
        opening: random moves at the beginning of each game; default: see `play_games`.
        tell: receives a line after each match.

    Raises:
        ConfigError: what is asked for cannot be played.
    """
    check(games, opening)
    names = [s for s in specs if isinstance(s, str)]
    if len(specs) < 2:
        raise ConfigError(f"players: {len(specs)} given, the minimum is 2, such as: RUN random")
    if twice := [n for i, n in enumerate(names) if n in names[:i]]:
        raise ConfigError(f"players: {twice[0]!r} is given twice")
    known = [s if not isinstance(s, str) or is_program(s) else load_player_policy(s) for s in specs]
    seeds = np.random.SeedSequence(seed).spawn(len(specs) + 1)
    first = next((k for k in known if not isinstance(k, str)), None)
    in_turns = (
        seats.is_turn_based_policy(first) if first else env is not None and (spiel.owns(env) or not boards.owns(env))
    )
    with ExitStack() as stack:
        if not in_turns:
            board = boards.load(_choose_env(known, env))
            called = [spec if isinstance(spec, str) else None for spec in specs]
            programs = [make_player(k, board, s, name) for k, s, name in zip(known, seeds, called, strict=False)]
            rules = Rules(board.name, 2, partial(play_games, board), partial(compute_nash_conv, board))
            return _play_round_robin(rules, programs, games, opening, (seed, seeds[-1]), tell)
        game = stack.enter_context(closing(seats.make_game(first, env)))
        if len(game.possible_agents) < 2:
            raise ConfigError("env: this game has one player; `slipstream eval` measures its policies")
        for name in names:
            seats.reject_search(name)
        seated = [
            seats.make_player(
                k, spec if isinstance(spec, str) else str(spec.checkpoint), game, np.random.default_rng(s)
            )
            for k, spec, s in zip(known, specs, seeds, strict=False)
        ]
        rules = Rules(
            env or first.run.env,  # type: ignore[union-attr]
            len(game.possible_agents),
            partial(turn_matches.play_games, game),
            lambda seat: exploitability.compute_nash_conv(game, seat.policy),
            game.mixed_strategies,
        )
        return _play_round_robin(rules, seated, games, opening, (seed, seeds[-1]), tell)


@dataclass(frozen=True)
class Rules:
    """The functions with which a tournament plays its game.

    Attributes:
        match: `match(a, b, games, seed, opening)`.
        nash_conv: of a trained player; raises ConfigError where it cannot be computed.
    """

    name: str
    seats: int
    match: Callable[..., MatchScore]
    nash_conv: Callable[[Any], float]
    by_return: bool = False


def _play_round_robin(
    rules: Rules,
    players: Sequence[BoardPlayer | seats.Seat],
    games: int,
    opening: int | None,
    seeds: tuple[int, np.random.SeedSequence],
    tell: Callable[[str], None],
) -> Arena:
    matches: dict[tuple[int, int], MatchScore] = {}
    pairs = np.zeros((len(players), len(players), 5), np.int64)
    every = list(combinations(range(len(players)), 2))
    for (i, j), s in zip(every, seeds[-1].spawn(len(every)), strict=True):
        tally = matches[i, j] = rules.match(players[i], players[j], games, s, opening)
        pairs[i, j] = tally.pairs
        wins, draws, losses = tally.counts
        tell(f"{players[i].name} against {players[j].name}: {wins:,} won, {draws:,} drawn, {losses:,} lost")
    anchor = next((i for i, p in enumerate(players) if p.name == "random"), None)
    nash, unknown = _compute_nash_convs(rules, players)
    trained = {i: (p.policy.checkpoint.name, p.policy.steps) for i, p in enumerate(players) if p.policy is not None}
    shown = [p.name for p in players]
    return Arena(
        env=rules.name,
        games=games,
        seed=seeds[0],
        players=shown,
        trained=trained,
        matches=matches,
        ratings=rate_players(pairs, anchor),
        nash=nash,
        unknown=unknown,
        seats=rules.seats,
        by_return=rules.by_return,
    )


def _choose_env(known: Sequence[str | Policy], env: str | None) -> str:
    runs = [k for k in known if not isinstance(k, str)]
    if env is None and not runs:
        raise ConfigError("env: none of the players is a run, so say which game, such as --env openspiel:tic_tac_toe")
    name = runs[0].run.env if env is None else env
    if not boards.owns(name):
        raise ConfigError(f"env: {name} is not a two-player game; openspiel:NAME and pettingzoo:classic/NAME are")
    return name


def _compute_nash_convs(
    rules: Rules, players: Sequence[BoardPlayer | seats.Seat]
) -> tuple[dict[int, float], list[str]]:
    """Compute the NashConv of the trained players, with a reason for each that cannot be computed."""
    nash_conv: dict[int, float] = {}
    reasons: list[str] = []
    for i, p in enumerate(players):
        if p.policy is not None:
            try:
                nash_conv[i] = rules.nash_conv(p)
            except ConfigError as e:
                reasons.append(f"NashConv is not known: {str(e).partition(': ')[2]}.")
    return nash_conv, list(dict.fromkeys(reasons))
