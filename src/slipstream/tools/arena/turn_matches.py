"""The games of a match for a game in turns, which is played one at a time."""

from __future__ import annotations

from collections.abc import Sequence
from functools import partial

import numpy as np

from slipstream.envs.families.turn_based.game import TurnGame, check_move
from slipstream.errors import ConfigError
from slipstream.rollout import Array
from slipstream.tools.arena.match import MAX_OPENING_ATTEMPTS, MatchScore, Outcomes, play_match
from slipstream.tools.arena.players import Seed
from slipstream.tools.arena.seats import Seat, choose_random_move


def play_game(game: TurnGame, seated: Sequence[Seat], seed: int, opening: int = 0) -> Array | None:
    """Each seat's return in the game of a seed, after `opening` random moves; None if these end it."""
    rng, totals, moves = np.random.default_rng(seed), np.zeros(len(seated)), 0
    players = list({id(player): player for player in seated}.values())
    game.begin(seed)
    for player in players:
        player.begin()
    while game.mover >= 0:
        mask = game.observe()[1]
        check_move(game, mask if np.ndim(mask) == 1 else None, moves)
        mover = seated[game.mover]
        for player in players:
            if player is not mover:
                player.watch()
        action = mover.move(game)
        totals += game.move(choose_random_move(game, rng) if moves < opening else action)
        moves += 1
    return totals if moves > opening else None


def play_games(game: TurnGame, a: Seat, b: Seat, games: int, seed: Seed, opening: int | None = None) -> MatchScore:
    """Play pairs of games with one seed, in which `a` and `b` swap seats; return the results of `a`.

    The seat rotates. The player in it wins if its return is above the mean of the others.
    """
    return play_match(partial(_play_pairs, game, a, b), games, seed, opening, a.repeats and b.repeats)


def _play_pairs(game: TurnGame, a: Seat, b: Seat, pairs: int, plies: int, rng: np.random.Generator) -> Outcomes:
    n, leads, returns = len(game.possible_agents), [], []
    for pair in range(pairs):
        alone = pair % n if n > 2 else 0
        for _ in range(MAX_OPENING_ATTEMPTS):
            dealt = int(rng.integers(2**31))
            first, second = (
                play_game(game, [one if k == alone else rest for k in range(n)], dealt, plies)
                for one, rest in ((a, b), (b, a))
            )
            if first is not None and second is not None:
                break
        else:
            raise ConfigError(f"opening: {plies} random moves end the game; take fewer")
        ahead = [totals[alone] - np.delete(totals, alone).mean() for totals in (first, second)]
        leads.append((ahead[0], -ahead[1]))
        returns.append(
            ((first[alone] + np.delete(second, alone).mean()), (second[alone] + np.delete(first, alone).mean()))
        )
    return leads, tuple((np.mean(returns, 0) / 2).tolist())
