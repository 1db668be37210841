"""Looking some moves ahead: every line of play that long, and what a policy thinks of where it ends (minimax)."""

from __future__ import annotations

from collections.abc import Callable, Sequence
from dataclasses import dataclass, field

import numpy as np

from slipstream.envs.board_games.game_tree import ends_pay
from slipstream.envs.board_games.positions import Game, Position
from slipstream.errors import ConfigError
from slipstream.rollout import Array

BATCH = 4096  # ends of lines that are looked at together
SOONER = 1e-3  # of a result, lost with each move until it: wins are taken soon, losses put off
SURE, LEAST = 0.9, 0.99  # shares of the most that can be won: thoughts beyond SURE stay below LEAST, which is certain


@dataclass(slots=True)
class Node:
    """A position within reach.

    Attributes:
        value: what player 0 gets, where no line goes on.
        shares: probability of each child, where chance moves.
    """

    mover: int
    value: float = 0.0
    shares: Sequence[float] = ()
    children: list[Node] = field(default_factory=list)

    def worth(self) -> float:
        """What player 0 gets if both choose the best of their lines."""
        if not self.children:
            return self.value
        after = [child.worth() for child in self.children]
        if self.shares:
            return sum(p * v for p, v in zip(self.shares, after, strict=True))
        return min(after) if self.mover else max(after)


def ahead(
    game: Game, plies: int, evaluate: Callable[[Sequence[Position]], Array], name: str
) -> Callable[[Sequence[Position]], list[int]]:
    """The best move in each of some positions, looking `plies` moves ahead, those of the opponent among them.

    Args:
        game: what is played.
        plies: at least 1. Lines multiply with each: seven moves in each position and four plies are 2,401.
        evaluate: what who is to move in each of some positions gets in the end.
        name: of who looks ahead, for errors.

    Raises:
        ConfigError: the game pays before its end.
    """
    if not ends_pay(game):
        raise ConfigError(f"players: {name} cannot look ahead in {game.name}, which pays before its end")
    most = game.spiel.max_utility()

    def grow(position: Position, left: int, ends: list[tuple[Node, Position]]) -> Node:
        node = Node(position.mover)
        if position.over:
            node.value = position.returns()[0] * (1 - SOONER * (plies - left))
        elif game.chance and position.state.is_chance_node():
            outcomes, node.shares = zip(*position.state.chance_outcomes(), strict=True)
            node.children = [grow(position.after(o), left, ends) for o in outcomes]
        elif left:
            node.children = [grow(position.after(a), left - 1, ends) for a in position.legal()]
        else:
            ends.append((node, position))
        return node

    def moves(positions: Sequence[Position]) -> list[int]:
        chosen: list[int] = []
        roots: list[Node] = []
        ends: list[tuple[Node, Position]] = []
        for i, position in enumerate(positions, 1):
            roots.append(grow(position, plies, ends))
            if len(ends) < BATCH and i < len(positions):
                continue
            if ends:
                thought = below(evaluate([p for _, p in ends]), most)
                for (node, _), value in zip(ends, thought.tolist(), strict=True):
                    node.value = -value if node.mover else value
            for root, asked in zip(roots, positions[len(chosen) :], strict=False):
                after = [child.worth() for child in root.children]
                chosen.append(asked.legal()[after.index(min(after) if root.mover else max(after))])
            roots, ends = [], []
        return chosen

    return moves


def below(values: Array, most: float) -> Array:
    """Estimates, kept in their order, but less than any result that is certain."""
    size = np.abs(values) / most
    size = np.minimum(size, SURE) + (LEAST - SURE) * np.tanh(np.maximum(size - SURE, 0))
    return np.asarray(most * np.copysign(size, values))
