"""One recurrent network of the user's in a maze of nine rooms: alone, and as the low level of a hierarchy.

Both sides have the algorithm's default options and the same `total_steps`, which counts the steps of both levels.

python -m benchmarks.learning.combinations.hierarchy
python -m benchmarks.learning.combinations.hierarchy --algorithms ppo --steps 200_000
"""

from __future__ import annotations

import argparse
import tempfile
from typing import Any

import gymnasium as gym
import numpy as np
import torch
from gymnasium import spaces
from torch import Tensor, nn

import slipstream as ss

SIZE = 25
MOVES = np.array([(0, 1), (1, 0), (0, -1), (-1, 0)])
LEAST_DISTANCE = 20  # between the start and the goal, so that a random walk rarely finds it
TIME_LIMIT = 150
HIERARCHY = {"every": 5, "reach": 4}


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


def measure_success(algorithm: str, steps: int, seed: int, **options: Any) -> list[float]:
    """Train one run, and return the success rates of its deterministic and of its sampled actions."""
    with tempfile.TemporaryDirectory() as place:
        common: dict[str, Any] = {"workers": 1, "backend": "thread", "show": "none", "verdict": False}
        run = ss.train(
            Rooms,
            network=Walker,
            algorithm=algorithm,
            total_steps=steps,
            seed=seed,
            run=f"{place}/r",
            **common,
            **options,
        )
        tests = [ss.evaluate(run, episodes=100, deterministic=each) for each in (True, False)]
        return [test.success_rate or 0.0 for test in tests]


def main() -> None:
    """Print a row for each algorithm and side."""
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("--seeds", type=int, nargs="+", default=[0, 1, 2])
    parser.add_argument("--steps", type=int, default=100_000)
    parser.add_argument("--algorithms", nargs="+", default=["a3c"])
    arguments = parser.parse_args()
    print(f"Success in 100 episodes after {arguments.steps:,} steps, with deterministic / sampled actions\n")
    print("| algorithm | agent | " + " | ".join(f"seed {seed}" for seed in arguments.seeds) + " |")
    print("| --- | --- |" + " --- |" * len(arguments.seeds))
    for algorithm in arguments.algorithms:
        for name, options in (("flat", {}), ("hierarchy", {"hierarchy": HIERARCHY})):
            rates = [measure_success(algorithm, arguments.steps, seed, **options) for seed in arguments.seeds]
            cells = " | ".join(f"{greedy:.0%} / {sampled:.0%}" for greedy, sampled in rates)
            print(f"| {algorithm} | {name} | {cells} |", flush=True)


if __name__ == "__main__":
    main()
