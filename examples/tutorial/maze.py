"""A maze with a sparse reward, and a recurrent network for it. They import nothing of Slipstream."""

from typing import Any

import gymnasium as gym
import numpy as np
import torch
from gymnasium import spaces
from torch import Tensor, nn

SIZE = 25
MOVES = np.array([(0, 1), (1, 0), (0, -1), (-1, 0)])
LEAST_DISTANCE = 20  # between the start and the goal, so that a random walk rarely finds it
TIME_LIMIT = 150


class Rooms(gym.Env[Any, Any]):
    """Nine rooms with doors of three cells. The agent sees the four cells around it; only the goal gives a reward."""

    def __init__(self) -> None:
        cell = spaces.Box(0, SIZE - 1, (2,), np.float32)
        self.observation_space = spaces.Dict(observation=spaces.Box(0, 1, (4,)), achieved_goal=cell, desired_goal=cell)
        self.action_space = spaces.Discrete(4)
        self.walls = np.ones((SIZE, SIZE), np.float32)
        self.walls[1:-1, 1:-1] = 0
        is_closed = ~np.isin(np.arange(SIZE) % 8, (3, 4, 5))
        for line in (8, 16):
            self.walls[line, is_closed] = self.walls[is_closed, line] = 1
        self.free = np.argwhere(self.walls == 0)

    def _observe(self) -> dict[str, Any]:
        around = self.walls[tuple((self.at + MOVES).T)]
        return {"observation": around, "achieved_goal": np.float32(self.at), "desired_goal": np.float32(self.goal)}

    def reset(self, *, seed: int | None = None, options: dict[str, Any] | None = None) -> tuple[Any, Any]:
        super().reset(seed=seed)
        self.age = 0
        while True:
            self.at, self.goal = self.np_random.choice(self.free, 2)
            if np.abs(self.at - self.goal).sum() >= LEAST_DISTANCE:
                return self._observe(), {}

    def compute_terminated(self, achieved: Any, desired: Any, info: Any) -> Any:
        """Tell whether a goal is reached. Hindsight calls this with other goals."""
        return (achieved == desired).all(-1)

    def compute_reward(self, achieved: Any, desired: Any, info: Any) -> Any:
        """Compute the reward for any goal."""
        return self.compute_terminated(achieved, desired, info).astype(np.float32)

    def step(self, action: Any) -> tuple[Any, float, bool, bool, dict[str, Any]]:
        self.age += 1
        ahead = self.at + MOVES[action]
        if not self.walls[tuple(ahead)]:
            self.at = ahead
        is_there = bool((self.at == self.goal).all())
        return self._observe(), float(is_there), is_there, self.age >= TIME_LIMIT, {"is_success": is_there}


class Walker(nn.Module):
    """A GRU over the walls, the place and the offset to the goal."""

    def __init__(self) -> None:
        super().__init__()
        self.body = nn.Linear(8, 64)
        self.gru = nn.GRUCell(64, 64)
        self.actor = nn.Linear(64, 4)
        self.critic = nn.Linear(64, 1)

    def forward(self, obs: dict[str, Tensor], h: Tensor) -> tuple[Tensor, Tensor, Tensor]:
        place, goal = obs["achieved_goal"], obs["desired_goal"]
        x = torch.cat([obs["observation"], place / SIZE, (goal - place) / 4], 1)
        h = self.gru(self.body(x).relu(), h)
        return self.actor(h), self.critic(h), h
