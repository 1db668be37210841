"""Scripted players for the arena and the opponent pool: random, greedy, MCTS and perfect."""

from __future__ import annotations

import importlib
from collections.abc import Callable, Sequence
from dataclasses import dataclass
from typing import Any

import numpy as np

from slipstream.envs.families.board_games.game_tree import explore, has_only_terminal_rewards
from slipstream.envs.families.board_games.positions import Game, Position, import_pyspiel
from slipstream.errors import ConfigError, nearest

PROGRAMS = ("random", "greedy", "mcts:K", "perfect")
UCT, MAX_TREE_MIB = 2.0, 1000  # MCTS: weight of exploration, and MiB its tree may take
TIE_TOLERANCE = 1e-9  # values no further apart are equal


@dataclass(frozen=True)
class BoardPlayer:
    """A player that chooses a move in each of a batch of unfinished positions.

    Attributes:
        moves: the choice.
        repeats: it is deterministic.
        remembers: its choice depends on how a position came about, not only on the position.
        policy: what it plays by (`slipstream.Policy`), if it is a trained one.
    """

    name: str
    moves: Callable[[Sequence[Position]], list[int]]
    repeats: bool = False
    remembers: bool = False
    policy: Any = None

    def __call__(self, positions: Sequence[Position]) -> list[int]:
        """Choose a move in each position."""
        return self.moves(positions)


def is_program(spec: str) -> bool:
    """Whether a player is named that is no run."""
    return spec.partition(":")[0] in ("random", "greedy", "mcts", "perfect")


def make_program(spec: str, game: Game, rng: np.random.Generator, field: str = "players") -> BoardPlayer:
    """A program: `random`, `greedy`, `mcts:K` or `perfect`; errors name the option `field`.

    Raises:
        ConfigError: no such program, or it cannot play this game.
    """
    kind, _, number = spec.partition(":")
    if spec == "random":
        return BoardPlayer(
            spec, lambda positions: [_choose_random_move(p.list_legal_actions(), rng) for p in positions]
        )
    if spec == "greedy":
        return BoardPlayer(
            spec,
            lambda positions: [
                _choose_random_move(_find_winning_moves(p) or p.list_legal_actions(), rng) for p in positions
            ],
        )
    if spec == "perfect":
        return make_minimax_player(game, rng)
    if kind == "mcts":
        return make_mcts_player(game, spec, number, rng, field)
    hint = "".join(f" Did you mean {n!r}?" for n in nearest(spec, PROGRAMS, 1))
    raise ConfigError(f"{field}: {spec!r} is none of {', '.join(PROGRAMS)}.{hint}")


def _choose_random_move(moves: list[int], rng: np.random.Generator) -> int:
    return moves[int(rng.integers(len(moves)))]


def _find_winning_moves(position: Position) -> list[int]:
    """Moves that win at once."""
    state, mover = position.state, position.mover
    after = ((action, state.child(action)) for action in position.list_legal_actions())
    return [action for action, child in after if child.is_terminal() and child.returns()[mover] > 0]


def make_minimax_player(game: Game, rng: np.random.Generator) -> BoardPlayer:
    """A player that picks uniformly among the minimax moves; it does not exploit mistakes.

    Raises:
        ConfigError: the game is too large to be solved.
    """
    graph = explore(game)
    values = graph.compute_minimax()

    def find_best_moves(position: Position) -> list[int]:
        i = graph.find(position.state)
        after = [values[c] for c in graph.children[i]]
        return [a for a, v in zip(graph.actions[i], after, strict=True) if abs(v - values[i]) < TIE_TOLERANCE]

    return BoardPlayer("perfect", lambda positions: [_choose_random_move(find_best_moves(p), rng) for p in positions])


def make_mcts_player(game: Game, spec: str, number: str, rng: np.random.Generator, field: str) -> BoardPlayer:
    """OpenSpiel's Monte-Carlo tree search with random playouts; it stops early where it has solved a position.

    Raises:
        ConfigError: `number` is no number of simulations, or the game has rewards before its end.
    """
    if not number.isdecimal() or not 0 < int(number) < 2**31:
        raise ConfigError(f"{field}: {spec!r} needs a number of simulations, at least 1, such as mcts:100")
    if not has_only_terminal_rewards(game):
        raise ConfigError(f"{field}: {spec} cannot play {game.name}, which has rewards before its end")
    pyspiel = import_pyspiel(game.name)
    first, second = (int(s) for s in rng.integers(2**31, size=2))
    if type(game.spiel).__module__.startswith("pyspiel"):
        evaluator = pyspiel.RandomRolloutEvaluator(1, first)
        bot = pyspiel.MCTSBot(game.spiel, evaluator, UCT, int(number), MAX_TREE_MIB, True, second, False)
    else:  # the compiled search crashes on a game that is written in Python
        mcts = importlib.import_module("open_spiel.python.algorithms.mcts")
        evaluator = mcts.RandomRolloutEvaluator(1, np.random.RandomState(first))
        bot = mcts.MCTSBot(game.spiel, UCT, int(number), evaluator, random_state=np.random.RandomState(second))
    return BoardPlayer(spec, lambda positions: [int(bot.step(p.state)) for p in positions])
