"""All positions of a small game as a graph, for backward induction."""

from __future__ import annotations

from collections import deque
from collections.abc import Callable
from dataclasses import dataclass, field
from functools import lru_cache
from typing import Any

from slipstream.envs.families.board_games.positions import Game
from slipstream.errors import ConfigError

MAX_POSITIONS = 100_000  # positions of a game that counts as small
CHANCE, OVER = -1, -2  # movers that are no players
Key = tuple[str, int, tuple[int, ...]]


@dataclass(frozen=True)
class Graph:
    """The positions of a game, in the order in which they are found; the first is its beginning.

    Positions are the same if OpenSpiel writes them the same, with the same player to move and the same moves.

    Attributes:
        index: the number of a position.
        movers: the player to move, 0 or 1, or CHANCE or OVER.
        actions: what is allowed, or the chance outcomes.
        children: the position after each of these.
        chances: probability of each of them, where chance moves.
        ends: what player 0 gets, where the game is over.
        histories: moves that lead there.
        order: all positions, each after its children.
    """

    index: dict[Key, int] = field(default_factory=dict)
    movers: list[int] = field(default_factory=list)
    actions: list[list[int]] = field(default_factory=list)
    children: list[list[int]] = field(default_factory=list)
    chances: list[list[float]] = field(default_factory=list)
    ends: list[float] = field(default_factory=list)
    histories: list[list[int]] = field(default_factory=list)
    order: list[int] = field(default_factory=list)

    def find(self, state: Any) -> int:
        """Return the index of an OpenSpiel state in the graph."""
        return self.index[_make_state_key(state, state.legal_actions())]

    def values(self, decide: Callable[[int, list[float]], float]) -> list[float]:
        """Player 0's value of each position.

        Args:
            decide: (position, values of its children) -> its value, where a player is to move.
        """
        worth = list(self.ends)
        for i in self.order:
            after = [worth[c] for c in self.children[i]]
            if self.movers[i] == CHANCE:
                worth[i] = sum(p * v for p, v in zip(self.chances[i], after, strict=True))
            elif self.movers[i] != OVER:
                worth[i] = decide(i, after)
        return worth

    def compute_minimax(self) -> list[float]:
        """Player 0's minimax value of each position."""
        return self.values(lambda i, after: min(after) if self.movers[i] else max(after))


def explore(game: Game) -> Graph:
    """Build the graph of all positions of a game.

    Raises:
        ConfigError: it has more than MAX_POSITIONS, repeats them, or has rewards before its end.
    """
    tree = _explore(game)
    if isinstance(tree, str):
        raise ConfigError(f"env: {game.name} {tree}")
    return tree


@lru_cache(maxsize=2)
def _explore(game: Game) -> Graph | str:
    """The graph, or why there is none: found out once a game."""
    if not has_only_terminal_rewards(game):
        return "has rewards before its end, so a position does not determine the remaining return"
    graph = Graph()
    states: deque[Any] = deque()
    _index_state(graph, states, game.spiel.new_initial_state())
    while states:
        state = states.popleft()
        actions = graph.actions[len(graph.children)]
        graph.children.append([_index_state(graph, states, state.child(a)) for a in actions])
        if len(graph.index) > MAX_POSITIONS:
            return f"has more than {MAX_POSITIONS:,} positions, too many to look at each"
    graph.order.extend(_sort_children_first(graph.children))
    if len(graph.order) < len(graph.index):
        return "can come back to a position, so it cannot be solved from its ends"
    return graph


def has_only_terminal_rewards(game: Game) -> bool:
    """Whether the game has only terminal rewards."""
    model = game.spiel.get_type().reward_model
    return bool(model == type(model).TERMINAL)


def _make_state_key(state: Any, legal: list[int]) -> Key:
    return str(state), state.current_player(), tuple(legal)


def _index_state(graph: Graph, states: deque[Any], state: Any) -> int:
    """The number of a state; a new one is written down, but for its children, and queued."""
    actions = state.legal_actions()
    key = _make_state_key(state, actions)
    if key in graph.index:
        return graph.index[key]
    over, chance = state.is_terminal(), state.is_chance_node()
    chances = dict(state.chance_outcomes()) if chance else {}
    graph.index[key] = len(graph.movers)
    graph.movers.append(OVER if over else CHANCE if chance else state.current_player())
    graph.actions.append(actions)
    graph.chances.append([chances[a] for a in actions] if chance else [])
    graph.ends.append(state.returns()[0] if over else 0.0)
    graph.histories.append(state.history())
    states.append(state)
    return graph.index[key]


def _sort_children_first(children: list[list[int]]) -> list[int]:
    """Sort positions after their children, omitting cycles and the positions that lead to them."""
    parents: list[list[int]] = [[] for _ in children]
    for i, after in enumerate(children):
        for c in after:
            parents[c].append(i)
    waiting = [len(after) for after in children]
    order = [i for i, n in enumerate(waiting) if not n]
    for i in order:  # grows on the way
        for p in parents[i]:
            waiting[p] -= 1
            if not waiting[p]:
                order.append(p)
    return order
