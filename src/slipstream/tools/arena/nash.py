"""Exact NashConv (exploitability) of a player in small games."""

from __future__ import annotations

from functools import partial

from slipstream.envs.families.board_games.game_tree import explore
from slipstream.envs.families.board_games.positions import Game
from slipstream.envs.families.board_games.programs import BoardPlayer
from slipstream.errors import ConfigError

POSITIONS_PER_BATCH = 4096  # positions per batch


def compute_nash_conv(game: Game, player: BoardPlayer) -> float:
    """Sum the returns of best responses against a player over both seats; 0 means unbeatable.

    NashConv (Lanctot et al. 2017, arXiv 1711.00832) is the sum of each player's gain from deviating alone. The player
    is queried once per position, so the result holds if it is deterministic or chooses among equally good moves.

    Raises:
        ConfigError: the game has too many positions, or the player's move depends on more than the position.
    """
    if player.remembers:
        raise ConfigError(f"players: {player.name} is recurrent: its move depends on more than the position")
    graph = explore(game)
    asked = [i for i, mover in enumerate(graph.movers) if mover >= 0]
    answers: dict[int, int] = {}
    for at in range(0, len(asked), POSITIONS_PER_BATCH):
        batch = asked[at : at + POSITIONS_PER_BATCH]
        answers |= zip(batch, player([game.make_position(graph.histories[i]) for i in batch]), strict=True)

    def respond(responder: int, i: int, after: list[float]) -> float:
        if graph.movers[i] == responder:
            return min(after) if responder else max(after)
        return after[graph.actions[i].index(answers[i])]

    best = [graph.values(partial(respond, who))[0] for who in (0, 1)]  # player 0's return
    return best[0] - best[1]
