"""A match between two players, with as many games from each seat."""

from __future__ import annotations

from collections.abc import Callable
from dataclasses import asdict, dataclass
from functools import partial

import numpy as np

from slipstream.config.values import Json
from slipstream.envs.families.board_games.positions import Game
from slipstream.envs.families.board_games.programs import BoardPlayer
from slipstream.errors import ConfigError
from slipstream.tools.arena.players import Seed

OPENING_MOVES = 2  # random opening moves between deterministic players
MAX_OPENING_ATTEMPTS = 100  # attempts to find an opening that does not end the game
# The first player's lead in the two games of each pair, and `MatchScore.returns`.
Outcomes = tuple[list[tuple[float, float]], tuple[float, ...]]
PlayPairs = Callable[[int, int, np.random.Generator], Outcomes]  # from the numbers of pairs and of opening moves


@dataclass(frozen=True)
class MatchScore:
    """The results of two players' games, from the first player's side.

    Attributes:
        seats: wins, draws and losses as player 0 and as player 1.
        pairs: how often two games, one from each seat, gave it 0, 1/2, 1, 3/2 and 2 points.
        opening: random moves at the beginning of each game. The two games of a pair begin alike.
        varied: the openings were added because both players are deterministic.
        returns: the mean return of each of the two, in games whose results have sizes.
    """

    seats: tuple[tuple[int, int, int], tuple[int, int, int]]
    pairs: tuple[int, ...]
    opening: int
    varied: bool
    returns: tuple[float, ...] = ()

    @property
    def counts(self) -> tuple[int, int, int]:
        """Wins, draws and losses."""
        (a, b, c), (d, e, f) = self.seats
        return a + d, b + e, c + f

    @property
    def score(self) -> float:
        """The fraction of the points: a win is 1, a draw 1/2."""
        wins, draws, losses = self.counts
        return (wins + draws / 2) / (wins + draws + losses)

    def to_dict(self) -> Json:
        """Return the fields as a JSON-compatible dict."""
        return {**asdict(self), "score": self.score}


def play_games(
    game: Game, a: BoardPlayer, b: BoardPlayer, games: int, seed: Seed, opening: int | None = None
) -> MatchScore:
    """Play `games` games, half of them with `a` as player 0; returns the results for `a`.

    Args:
        opening: random moves at the beginning, the same from both seats. By default none; two deterministic players in
            a deterministic game get OPENING_MOVES.

    Raises:
        ConfigError: `games` is not even, or such openings end the game.
    """
    return play_match(
        partial(_play_board_pairs, game, a, b), games, seed, opening, a.repeats and b.repeats and not game.chance
    )


def play_match(play_pairs: PlayPairs, games: int, seed: Seed, opening: int | None, repeats: bool) -> MatchScore:
    """Play and tally a match of any kind of game; `repeats` says that its games would be equal without an opening."""
    check(games, opening)
    varied = opening is None and repeats
    plies = OPENING_MOVES if varied else opening or 0
    leads, returns = play_pairs(games // 2, plies, np.random.Generator(np.random.PCG64(seed)))
    half_points = 1 + np.sign(leads).astype(int)
    first, second = (tuple(np.bincount(column, minlength=3)[::-1].tolist()) for column in half_points.T)
    return MatchScore(
        (first, second), tuple(np.bincount(half_points.sum(1), minlength=5).tolist()), plies, varied, returns
    )


def _play_board_pairs(
    game: Game, a: BoardPlayer, b: BoardPlayer, half: int, plies: int, rng: np.random.Generator
) -> Outcomes:
    """Play all games at once, so that a policy evaluates their positions in one batch."""
    begun = [_begin(game, plies, rng) for _ in range(half)]
    positions = [game.make_position(moves) for moves in begun + begun]  # `a` is player 0 in the first half
    live = list(range(2 * half))
    while live:
        for who, asked in enumerate((a, b)):
            mine = [g for g in live if not positions[g].over and (positions[g].mover == who) == (g < half)]
            if mine:
                for g, move in zip(mine, asked([positions[g] for g in mine]), strict=True):
                    positions[g].apply(move)
                    positions[g].sample_chance(rng)
        live = [g for g in live if not positions[g].over]
    return [(positions[g].returns()[0], positions[half + g].returns()[1]) for g in range(half)], ()


def check(games: int, opening: int | None) -> None:
    """Reject numbers that cannot be played."""
    if games < 2 or games % 2:
        raise ConfigError(f"games: {games} is not an even number of at least 2; half are played from each seat")
    if opening is not None and opening < 0:
        raise ConfigError(f"opening: {opening} is too small; the minimum is 0")


def _begin(game: Game, plies: int, rng: np.random.Generator) -> list[int]:
    """Sample an opening of chance events and `plies` random moves that does not end the game."""
    for _ in range(MAX_OPENING_ATTEMPTS):
        position = game.make_position()
        position.sample_chance(rng)
        for _ in range(plies):
            if position.over:
                break
            position.apply(int(rng.choice(position.list_legal_actions())))
            position.sample_chance(rng)
        if not position.over:
            return position.history()
    raise ConfigError(f"opening: {plies} random moves end {game.name}; take fewer")
