"""A match of the arena whose games are played one at a time."""

from __future__ import annotations

from functools import partial

import numpy as np

from slipstream.envs.core.generators import GeneratorStates
from slipstream.errors import ConfigError
from slipstream.evaluation.matches.games import MatchGame
from slipstream.evaluation.matches.pairs import PLAIN_PAIRS, Deal, Referee, do_games_repeat
from slipstream.evaluation.matches.players import MatchPlayer
from slipstream.tools.arena.match import MAX_OPENING_ATTEMPTS, OPENING_MOVES, MatchScore, Outcomes, play_match
from slipstream.tools.arena.players import Seed
from slipstream.verdict.statistics.matches import GamePair, Match


def play_games(
    game: MatchGame, a: MatchPlayer, b: MatchPlayer, games: int, seed: Seed, opening: int | None = None
) -> MatchScore:
    """Play pairs of games with one seed, in which `a` and `b` swap seats; return the results of `a`."""
    generators = GeneratorStates()
    referee = Referee(game, a, b)
    try:
        repeats = (
            a.repeats and b.repeats and opening is None and _do_games_repeat(referee, max(PLAIN_PAIRS, games // 4))
        )
        return play_match(partial(_play_pairs, referee), games, seed, opening, repeats)
    finally:
        generators.restore()


def _do_games_repeat(referee: Referee, count: int) -> bool:
    """A game that has no room for an opening is played as it is."""
    pairs = [referee.play_pair(Deal(seed, 0, 0)) for seed in range(count)]
    if not do_games_repeat(referee.game, Match(list(filter(None, pairs)))):
        return False
    return any(referee.play_pair(Deal(seed, OPENING_MOVES, 0)) for seed in range(PLAIN_PAIRS))


def _play_pairs(referee: Referee, count: int, opening: int, rng: np.random.Generator) -> Outcomes:
    pairs = [_play_pair(referee, number, opening, rng) for number in range(count)]
    returns = np.mean([(game.total, game.other_total) for pair in pairs for game in pair.games], axis=0)
    return [(pair.games[0].lead, pair.games[1].lead) for pair in pairs], tuple(returns.tolist())


def _play_pair(referee: Referee, number: int, opening: int, rng: np.random.Generator) -> GamePair:
    for _ in range(MAX_OPENING_ATTEMPTS):
        if (pair := referee.play_pair(referee.deal(number, int(rng.integers(2**31)), opening))) is not None:
            return pair
    raise ConfigError(f"opening: {opening} random moves end the game; take fewer")
