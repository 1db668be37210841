"""Games between two players, all at once, as many from each seat."""

from __future__ import annotations

from dataclasses import asdict, dataclass

import numpy as np

from slipstream.commands.arena.players import Seed
from slipstream.config.values import Json
from slipstream.envs.board_games.positions import Game
from slipstream.envs.board_games.programs import Player
from slipstream.errors import ConfigError

VARIED = 2  # random opening moves between deterministic players
TRIES = 100  # attempts to find an opening that does not end the game


@dataclass(frozen=True)
class Tally:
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
        """As a JSON-compatible dict."""
        return {**asdict(self), "score": self.score}


def play_games(game: Game, a: Player, b: Player, games: int, seed: Seed, opening: int | None = None) -> Tally:
    """Play `games` games, half of them with `a` as player 0; returns the results for `a`.

    Args:
        opening: random moves at the beginning, the same from both seats. By default none; two deterministic players in
            a deterministic game get VARIED.

    Raises:
        ConfigError: `games` is not even, or such openings end the game.
    """
    check(games, opening)
    rng = np.random.Generator(np.random.PCG64(seed))
    varied = opening is None and a.repeats and b.repeats and not game.chance
    plies = VARIED if varied else opening or 0
    half = games // 2
    begun = [_begin(game, plies, rng) for _ in range(half)]
    positions = [game.new(moves) for moves in begun + begun]  # `a` is player 0 in the first half
    live = list(range(games))
    while live:
        for who, asked in enumerate((a, b)):
            mine = [g for g in live if not positions[g].over and (positions[g].mover == who) == (g < half)]
            if mine:
                for g, move in zip(mine, asked([positions[g] for g in mine]), strict=True):
                    positions[g].apply(move)
                    positions[g].chance(rng)
        live = [g for g in live if not positions[g].over]
    first = [_points(p.returns()[0]) for p in positions[:half]]
    second = [_points(p.returns()[1]) for p in positions[half:]]
    pairs = np.bincount(np.add(first, second), minlength=5).tolist()
    return Tally((_counts(first), _counts(second)), tuple(pairs), plies, varied)


def check(games: int, opening: int | None) -> None:
    """Reject numbers that cannot be played."""
    if games < 2 or games % 2:
        raise ConfigError(f"games: {games} is not an even number of at least 2; half are played from each seat")
    if opening is not None and opening < 0:
        raise ConfigError(f"opening: {opening} is too small; the minimum is 0")


def _begin(game: Game, plies: int, rng: np.random.Generator) -> list[int]:
    """Sample an opening of chance events and `plies` random moves that does not end the game."""
    for _ in range(TRIES):
        position = game.new()
        position.chance(rng)
        for _ in range(plies):
            if position.over:
                break
            position.apply(int(rng.choice(position.legal())))
            position.chance(rng)
        if not position.over:
            return position.history()
    raise ConfigError(f"opening: {plies} random moves end {game.name}; take fewer")


def _points(result: float) -> int:
    """Half points: 0, 1 or 2."""
    return 1 + (result > 0) - (result < 0)


def _counts(points: list[int]) -> tuple[int, int, int]:
    return points.count(2), points.count(1), points.count(0)
