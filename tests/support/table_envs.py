"""Small environments whose observations have tables."""

from __future__ import annotations

from typing import Any

import gymnasium as gym
import numpy as np
from gymnasium import spaces
from pettingzoo import ParallelEnv


class Offers(gym.Env):
    """Take one of some offers, whose reward is its price less its cost; `further` actions decline and earn nothing."""

    def __init__(self, rows: int = 8, further: int = 0, first: int = 0, form: str = "dict", padding: float = 0) -> None:
        self.rows, self.further, self.first, self.form, self.padding = rows, further, first, form, padding
        self.action_space = spaces.Discrete(rows + further)
        table, rate = spaces.Box(-1, 100, (rows, 2)), spaces.Box(0, 2, (1,))
        self.observation_space = {
            "dict": spaces.Dict(offers=table, rate=rate),
            "masked": spaces.Dict(offers=table, rate=rate, action_mask=spaces.Box(0, 1, (rows + further,))),
            "box": table,
            "flat": spaces.Box(-1, 100, (1 + 2 * rows,)),
            "sequence": spaces.Dict(offers=spaces.Sequence(spaces.Box(0, 100, (2,))), rate=rate),
        }[form]

    def reset(self, *, seed: int | None = None, options: Any = None) -> tuple[Any, dict]:
        super().reset(seed=seed)
        self.time = 0
        return self.observe(), {}

    def observe(self) -> Any:
        self.count = int(self.np_random.integers(2, self.rows + 1))
        self.table = self.np_random.uniform(10, 90, (self.rows, 2)).astype(np.float32)
        self.table[self.count :] = self.padding
        rate = np.ones(1, np.float32)
        return {
            "dict": {"offers": self.table, "rate": rate},
            "masked": {"offers": self.table, "rate": rate, "action_mask": np.float32(self.action_masks())},
            "box": self.table,
            "flat": np.append(rate, self.table),
            "sequence": {"offers": tuple(self.table[: self.count]), "rate": rate},
        }[self.form]

    def action_masks(self) -> np.ndarray:
        mask = np.ones(self.rows + self.further, bool)
        mask[self.first + self.count : self.first + self.rows] = False
        return mask

    def find_best_action(self) -> int:
        return self.first + int(np.argmax(self.table[: self.count, 0] - self.table[: self.count, 1]))

    def step(self, action: int) -> tuple[Any, float, bool, bool, dict]:
        row = action - self.first
        reward = float(self.table[row, 0] - self.table[row, 1]) if 0 <= row < self.count else 0.0
        self.time += 1
        return self.observe(), reward, self.time == 5, False, {}


def choose_best_offer(obs: dict[str, np.ndarray]) -> int:
    """The optimal controller of `Offers`."""
    offers = obs["offers"]
    return int(np.argmax(np.where(offers.any(1), offers[:, 0] - offers[:, 1], -np.inf)))


class Heaters(gym.Env):
    """Give each room the power that its first column asks for."""

    def __init__(self, rows: int = 12) -> None:
        self.observation_space = spaces.Box(0, 10, (rows, 2))
        self.action_space = spaces.Box(0, 10, (rows,))

    def reset(self, *, seed: int | None = None, options: Any = None) -> tuple[Any, dict]:
        super().reset(seed=seed)
        self.table = self.np_random.uniform(1, 9, self.observation_space.shape).astype(np.float32)
        return self.table, {}

    def step(self, action: np.ndarray) -> tuple[Any, float, bool, bool, dict]:
        return self.table, -float(np.abs(action - self.table[:, 0]).mean()), True, False, {}


class Neighbours(ParallelEnv):
    """Each agent should name its nearest neighbour."""

    def __init__(self, agents: int = 4) -> None:
        self.metadata = {"name": "neighbours"}
        self.possible_agents = [f"agent_{i}" for i in range(agents)]

    def observation_space(self, agent: str) -> gym.Space:
        return spaces.Box(0, 2, (len(self.possible_agents) - 1, 1))

    def action_space(self, agent: str) -> gym.Space:
        return spaces.Discrete(len(self.possible_agents) - 1)

    def reset(self, seed: int | None = None, options: Any = None) -> tuple[dict, dict]:
        self.agents = list(self.possible_agents)
        places = np.random.default_rng(seed).random(len(self.agents), np.float32)
        gaps = [np.abs(np.delete(places, i) - place)[:, None] + 0.1 for i, place in enumerate(places)]
        self.seen = dict(zip(self.agents, gaps, strict=True))
        return self.seen, {agent: {} for agent in self.agents}

    def step(self, actions: dict[str, int]) -> tuple[dict, ...]:
        rewards = {agent: float(action == self.seen[agent].argmin()) for agent, action in actions.items()}
        ended, self.agents = self.agents, []
        return self.seen, rewards, dict.fromkeys(ended, True), dict.fromkeys(ended, False), {a: {} for a in ended}
