"""An inventory with Poisson demand, whose best (s, S) rule is known (Veinott and Wagner 1965)."""

from __future__ import annotations

from typing import Any

import gymnasium as gym
import numpy as np
from scipy import stats

DEMAND, ORDER_COST, HOLDING_COST, BACKLOG_COST = 10, 64, 1, 9
OPTIMUM = 35.022  # of s = 6 and S = 40, as Zheng and Federgruen (1991) give it


class Inventory(gym.Env):
    observation_space = gym.spaces.Box(-np.inf, np.inf, (1,))
    action_space = gym.spaces.Discrete(400)

    def reset(self, *, seed: int | None = None, options: Any = None) -> Any:
        super().reset(seed=seed)
        self.demands = self.np_random.poisson(DEMAND, 200).tolist()
        self.stock = 0
        return np.zeros(1, np.float32), {}

    def step(self, action: Any) -> Any:
        self.stock += int(action) - self.demands.pop()
        cost = ORDER_COST * (action > 0) + max(HOLDING_COST * self.stock, -BACKLOG_COST * self.stock)
        return np.float32([self.stock]), -float(cost), False, not self.demands, {}


def reorder(obs: np.ndarray, point: int = 15, level: int = 25) -> int:
    """It fails for a level below the stock, and for one that needs too large an order."""
    return level - int(obs[0]) if obs[0] <= point else 0


def compute_average_cost(point: int, level: int) -> float:
    """The exact cost of a period, by the renewal theorem."""
    demands = np.arange(200)
    chances = stats.poisson.pmf(demands, DEMAND)
    visits = np.zeros(level - point)  # to each stock from the level down, between two orders
    for drop in range(len(visits)):
        visits[drop] = ((drop == 0) + visits[:drop] @ chances[drop:0:-1]) / (1 - chances[0])
    left = np.arange(level, point, -1)[:, None] - demands
    costs = np.maximum(HOLDING_COST * left, -BACKLOG_COST * left) @ chances
    return float((ORDER_COST + visits @ costs) / visits.sum())
