"""Minimax search to a fixed depth, with the policy's value estimate at the leaves."""

from __future__ import annotations

from collections.abc import Callable, Sequence
from dataclasses import dataclass, field

import numpy as np

from slipstream.envs.families.board_games.game_tree import has_only_terminal_rewards
from slipstream.envs.families.board_games.positions import Game, Position
from slipstream.errors import ConfigError
from slipstream.rollout import Array

LEAVES_PER_BATCH = 4096  # leaves evaluated in one batch
PLY_DISCOUNT = 1e-3  # discount per ply, so that wins are taken early and losses delayed
# fractions of the maximum return: estimates above the first are squashed below the second, a certain result
SQUASH_ABOVE, MAX_ESTIMATE = 0.9, 0.99


@dataclass(slots=True)
class TreeNode:
    """A node of the search tree.

    Attributes:
        value: player 0's value at a leaf.
        shares: probability of each child, at a chance node.
    """

    mover: int
    value: float = 0.0
    shares: Sequence[float] = ()
    children: list[TreeNode] = field(default_factory=list)

    def get_minimax_value(self) -> float:
        """The minimax value for player 0."""
        if not self.children:
            return self.value
        after = [child.get_minimax_value() for child in self.children]
        if self.shares:
            return sum(p * v for p, v in zip(self.shares, after, strict=True))
        return min(after) if self.mover else max(after)


def make_search_player(
    game: Game, plies: int, evaluate: Callable[[Sequence[Position]], Array], name: str
) -> Callable[[Sequence[Position]], list[int]]:
    """The best move in each position by a search of depth `plies`.

    Args:
        game: the game.
        plies: at least 1. Seven moves per position and four plies give 2,401 leaves.
        evaluate: the value of each position for the player to move.
        name: the player's name, for errors.

    Raises:
        ConfigError: the game has rewards before its end.
    """
    if not has_only_terminal_rewards(game):
        raise ConfigError(f"players: {name} cannot look ahead in {game.name}, which has rewards before its end")
    most = game.spiel.max_utility()

    def grow(position: Position, left: int, ends: list[tuple[TreeNode, Position]]) -> TreeNode:
        node = TreeNode(position.mover)
        if position.over:
            node.value = position.returns()[0] * (1 - PLY_DISCOUNT * (plies - left))
        elif game.chance and position.state.is_chance_node():
            outcomes, node.shares = zip(*position.state.chance_outcomes(), strict=True)
            node.children = [grow(position.after(o), left, ends) for o in outcomes]
        elif left:
            node.children = [grow(position.after(a), left - 1, ends) for a in position.list_legal_actions()]
        else:
            ends.append((node, position))
        return node

    def choose_moves(positions: Sequence[Position]) -> list[int]:
        chosen: list[int] = []
        roots: list[TreeNode] = []
        ends: list[tuple[TreeNode, Position]] = []
        for i, position in enumerate(positions, 1):
            roots.append(grow(position, plies, ends))
            if len(ends) < LEAVES_PER_BATCH and i < len(positions):
                continue
            if ends:
                thought = squash_estimates(evaluate([p for _, p in ends]), most)
                for (node, _), value in zip(ends, thought.tolist(), strict=True):
                    node.value = -value if node.mover else value
            for root, asked in zip(roots, positions[len(chosen) :], strict=False):
                after = [child.get_minimax_value() for child in root.children]
                chosen.append(asked.list_legal_actions()[after.index(min(after) if root.mover else max(after))])
            roots, ends = [], []
        return chosen

    return choose_moves


def squash_estimates(values: Array, most: float) -> Array:
    """Squash estimates monotonically, so that they stay below any certain result."""
    size = np.abs(values) / most
    size = np.minimum(size, SQUASH_ABOVE) + (MAX_ESTIMATE - SQUASH_ABOVE) * np.tanh(np.maximum(size - SQUASH_ABOVE, 0))
    return np.asarray(most * np.copysign(size, values))
