"""Plays pairs of games: both have one seed and one opening, and the players swap their seats."""

from __future__ import annotations

from collections.abc import Callable
from dataclasses import dataclass
from typing import NamedTuple
from zlib import crc32

import numpy as np

from slipstream.envs.core.failures import HEARTBEAT
from slipstream.envs.wrappers.global_seeds import derive_global_seed, seed_globals
from slipstream.evaluation.matches.games import MatchGame, Moves, Situations
from slipstream.evaluation.matches.players import MatchPlayer
from slipstream.evaluation.protocol.scenarios import MAX_EPISODE_STEPS
from slipstream.verdict.episode import NOT_FINITE
from slipstream.verdict.statistics.matches import GamePair, Match, PlayedGame

PLAIN_PAIRS = 8  # without an opening, which show whether the games repeat


class OutOfTime(BaseException):
    """The deadline has come within a game. It is no error of the user's code."""


class Deal(NamedTuple):
    """What the games of a pair share. One player has the team `alone`, and the other player all other teams."""

    seed: int
    opening: int
    alone: int


def do_games_repeat(game: MatchGame, match: Match) -> bool:
    """Under hidden information a random move would be read as a signal, so only a single game needs openings there."""
    plain = match.plain_pairs
    if len(plain) < PLAIN_PAIRS or match.is_decided_by_chance:
        return False
    most = 1 if game.mixed_strategies else PLAIN_PAIRS // 2
    return len({pair.checksums for pair in plain}) <= most


@dataclass(frozen=True)
class Referee:
    """Lets two players play. The results are those of `ours`."""

    game: MatchGame
    ours: MatchPlayer
    theirs: MatchPlayer
    max_steps: int = MAX_EPISODE_STEPS
    should_stop: Callable[[], bool] = bool

    def deal(self, number: int, seed: int, opening: int) -> Deal:
        """Rotate the team that plays alone, where there are more than two."""
        return Deal(seed, opening, number % self.game.team_count if self.game.team_count > 2 else 0)

    def play_pair(self, deal: Deal) -> GamePair | None:
        """Return None if the opening ends the game; raises OutOfTime, and what the game or a player raises."""
        # A game that alternates its first mover at each reset would favour one player in a fixed order.
        order = (True, False) if np.random.default_rng([deal.seed, 1]).random() < 0.5 else (False, True)
        games = {}
        for is_alone in order:
            played = self._play_game(deal, is_alone)
            if played is None:
                return None
            games[is_alone] = played
        return GamePair((games[True], games[False]), deal.opening, deal.alone)

    def _play_game(self, deal: Deal, is_alone: bool) -> PlayedGame | None:
        game = self.game
        is_ours = [(team == deal.alone) == is_alone for team in game.teams]
        opener = MatchPlayer(game, np.random.default_rng([deal.seed, 2]))
        seed_globals(derive_global_seed(deal.seed))  # games and controllers often draw from them
        game.begin(deal.seed)
        self.ours.begin()
        self.theirs.begin()
        totals = np.zeros(len(game.agents))
        steps = 0
        checksum = start = deal.alone
        while (situations := game.observe()) is not None and steps < self.max_steps:
            HEARTBEAT.get()()
            if self.should_stop():
                raise OutOfTime
            for agent, situation in situations.items():
                seen = game.encoders[agent].encode(game.show_to_policy(situation))
                checksum = crc32(seen.tobytes(), checksum + agent)
            if steps == deal.opening:
                start = checksum
            moves = self._collect_moves(situations, is_ours, opener if steps < deal.opening else None)
            checksum = crc32(repr([move for move in moves.values() if isinstance(move, int)]).encode(), checksum)
            totals += game.move(moves)
            steps += 1
        if deal.opening and steps <= deal.opening:
            return None
        if not np.isfinite(totals).all():
            raise ValueError(NOT_FINITE)
        of_teams = np.bincount(game.teams, totals) / np.bincount(game.teams)
        alone = float(of_teams[deal.alone])
        rest = float(np.delete(of_teams, deal.alone).mean())
        own, other = (alone, rest) if is_alone else (rest, alone)
        return PlayedGame(own, other, steps, start, crc32(totals.tobytes(), checksum), situations is not None)

    def _collect_moves(self, situations: Situations, is_ours: list[bool], opener: MatchPlayer | None) -> Moves:
        moves = {} if opener is None else dict(opener.choose(situations, situations))
        for player, side in ((self.ours, True), (self.theirs, False)):
            own = [agent for agent in situations if is_ours[agent] == side]
            if own and opener is None:
                moves.update(player.choose(situations, own))
            else:
                player.watch(situations, own)
        return moves
