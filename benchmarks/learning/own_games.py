"""Games as a user would write them: three in a row for three players, and rock-paper-scissors."""

from __future__ import annotations

from typing import Any

import numpy as np
from gymnasium import spaces
from pettingzoo import AECEnv, ParallelEnv

PLAYERS = ("cross", "circle", "square")
EMPTY = -1
PAYOFFS = np.array([[0.0, -1.0, 1.0], [1.0, 0.0, -1.0], [-1.0, 1.0, 0.0]])  # of the row's move against the column's
ROUNDS = 10


def list_lines(side: int) -> np.ndarray:
    """List the cells of every line of three."""
    lines = []
    for row, column in np.ndindex(side, side):
        for down, right in ((0, 1), (1, 0), (1, 1), (1, -1)):
            if row + 2 * down < side and 0 <= column + 2 * right < side:
                lines.append([(row + k * down) * side + column + k * right for k in range(3)])
    return np.array(lines)


class ThreeInARow(AECEnv):
    """Three players place stones in turns. The first line of three wins 1, and the others lose a half each.

    A player observes three planes: its own stones, the next player's, and the previous player's.
    """

    def __init__(self, side: int = 5) -> None:
        self.metadata = {"name": "three_in_a_row"}
        self.possible_agents = list(PLAYERS)
        self.side = side
        self.lines = list_lines(side)

    def observation_space(self, agent: str) -> spaces.Space:
        planes = spaces.Box(0, 1, (self.side, self.side, 3), np.float32)
        return spaces.Dict(observation=planes, action_mask=spaces.MultiBinary(self.side**2))

    def action_space(self, agent: str) -> spaces.Space:
        return spaces.Discrete(self.side**2)

    def reset(self, seed: int | None = None, options: Any = None) -> None:
        self.board = np.full(self.side**2, EMPTY)
        self.agents = list(PLAYERS)
        self.agent_selection = PLAYERS[0]
        self.rewards = dict.fromkeys(PLAYERS, 0.0)
        self._cumulative_rewards = dict.fromkeys(PLAYERS, 0.0)
        self.terminations = dict.fromkeys(PLAYERS, False)
        self.truncations = dict.fromkeys(PLAYERS, False)
        self.infos = {agent: {} for agent in PLAYERS}

    def observe(self, agent: str) -> dict[str, np.ndarray]:
        order = (PLAYERS.index(agent) + np.arange(3)) % 3
        planes = (self.board[:, None] == order).reshape(self.side, self.side, 3)
        return {"observation": planes.astype(np.float32), "action_mask": (self.board == EMPTY).astype(np.int8)}

    def step(self, action: int | None) -> None:
        mover = self.agent_selection
        if self.terminations[mover]:
            self._was_dead_step(action)
            return
        if self.board[action] != EMPTY:
            raise ValueError(f"cell {action} is taken")
        seat = PLAYERS.index(mover)
        self.board[action] = seat
        has_won = (self.board[self.lines] == seat).all(1).any()
        if has_won:
            self.rewards = {agent: 1.0 if agent == mover else -0.5 for agent in PLAYERS}
            self._accumulate_rewards()
        if has_won or EMPTY not in self.board:
            self.terminations = dict.fromkeys(PLAYERS, True)
        self.agent_selection = PLAYERS[(seat + 1) % 3]


def win_or_block(obs: dict[str, np.ndarray], env: ThreeInARow, rng: Any = np.random) -> int:
    """Complete an own line, or else block the next player's, or else the previous one's; otherwise play at random."""
    is_free = obs["action_mask"].astype(bool)
    for stones in obs["observation"].reshape(-1, 3).T:
        cells = env.lines[stones[env.lines].sum(1) == 2].ravel()
        if is_free[cells].any():
            return int(rng.choice(cells[is_free[cells]]))
    return int(rng.choice(np.flatnonzero(is_free)))


class RockPaperScissors(ParallelEnv):
    """Ten rounds, in which a player observes only whether the round is the first."""

    def __init__(self, payoffs: np.ndarray = PAYOFFS) -> None:
        self.metadata = {"name": "rock_paper_scissors"}
        self.possible_agents = ["left", "right"]
        self.payoffs = payoffs

    def observation_space(self, agent: str) -> spaces.Space:
        return spaces.Box(0, 1, (1,), np.float32)

    def action_space(self, agent: str) -> spaces.Space:
        return spaces.Discrete(3)

    def observe_all(self) -> dict[str, np.ndarray]:
        return {agent: np.float32([self.round == 0]) for agent in self.possible_agents}

    def reset(self, seed: int | None = None, options: Any = None) -> tuple[dict, dict]:
        self.agents = list(self.possible_agents)
        self.round = 0
        return self.observe_all(), {agent: {} for agent in self.agents}

    def step(self, actions: dict[str, int]) -> tuple[dict, ...]:
        both = self.possible_agents
        gain = float(self.payoffs[actions["left"], actions["right"]])
        self.round += 1
        self.agents = both if self.round < ROUNDS else []
        ends = dict.fromkeys(both, not self.agents)
        infos = {agent: {} for agent in both}
        return self.observe_all(), {"left": gain, "right": -gain}, ends, dict.fromkeys(both, False), infos
