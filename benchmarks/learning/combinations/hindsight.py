"""A3C with hindsight and without, with networks of the user's; and A3C with `replay.kind` and without.

python -m benchmarks.learning.combinations.hindsight                  # all rows
python -m benchmarks.learning.combinations.hindsight --tasks replay   # or small, medium, large
"""

from __future__ import annotations

import argparse
import json
import tempfile
from pathlib import Path
from typing import Any

import gymnasium as gym
import numpy as np
import torch
from torch import Tensor, nn

import slipstream as ss

MOVES = np.array([(0, 1), (0, -1), (1, 0), (-1, 0)])
EPISODES = 100  # the last ones of training, over which a figure is the mean
GRIDS: dict[str, tuple[str, dict[str, Any], int]] = {  # a row's words, the grid's arguments, and the steps
    "small": ("7 x 7, -1 for a step", {"size": 7, "limit": 20, "cost": 1.0, "prize": 0.0}, 30_000),
    "medium": ("10 x 10, -1 for a step", {"size": 10, "limit": 30, "cost": 1.0, "prize": 0.0}, 30_000),
    "large": ("30 x 30, 1,000 at the goal", {"size": 30, "limit": 60, "cost": 0.0, "prize": 1000.0}, 50_000),
}
REPLAY_STEPS = 15_000


class Grid(gym.Env[Any, Any]):
    """Reach a random cell within `limit` steps. That earns the `prize`, and every other step has a `cost`."""

    action_space = gym.spaces.Discrete(4)
    observation_space = gym.spaces.Dict(
        {name: gym.spaces.Box(0, 1, (2,), np.float32) for name in ("observation", "achieved_goal", "desired_goal")}
    )

    def __init__(self, size: int, limit: int, cost: float, prize: float) -> None:
        self.size = size
        self.limit = limit
        self.cost = cost
        self.prize = prize

    def _observe(self) -> dict[str, Any]:
        here, goal = ((cell / (self.size - 1)).astype(np.float32) for cell in (self.cell, self.goal))
        return {"observation": here, "achieved_goal": here.copy(), "desired_goal": goal}

    def reset(self, *, seed: int | None = None, options: Any = None) -> Any:
        """Draw a start and a goal."""
        super().reset(seed=seed)
        self.cell = self.np_random.integers(self.size, size=2)
        self.goal = self.np_random.integers(self.size, size=2)
        self.age = 0
        return self._observe(), {}

    def compute_terminated(self, achieved: Any, desired: Any, info: Any) -> Any:
        """Tell whether the goal is reached."""
        return np.abs(achieved - desired).max(-1) <= 0.01

    def compute_reward(self, achieved: Any, desired: Any, info: Any) -> Any:
        """Compute the reward for any goal."""
        return np.where(self.compute_terminated(achieved, desired, info), self.prize, -self.cost)

    def step(self, action: Any) -> Any:
        """Move by one cell."""
        self.cell = np.minimum(np.maximum(self.cell + MOVES[action], 0), self.size - 1)
        self.age += 1
        is_there = bool((self.cell == self.goal).all())
        reward = self.prize if is_there else -self.cost
        return self._observe(), reward, is_there, self.age >= self.limit, {"is_success": is_there}


def _join_inputs(obs: dict[str, Tensor]) -> Tensor:
    return 3 * torch.cat([obs["observation"], obs["desired_goal"] - obs["achieved_goal"]], 1)


class Shared(nn.Module):
    """Actor and critic share a body."""

    def __init__(self) -> None:
        super().__init__()
        self.body = nn.Sequential(nn.Linear(4, 64), nn.ReLU(), nn.Linear(64, 64), nn.ReLU())
        self.actor = nn.Linear(64, 4)
        self.critic = nn.Linear(64, 1)

    def forward(self, obs: dict[str, Tensor]) -> tuple[Tensor, Tensor]:
        """Return the logits and the value."""
        features = self.body(_join_inputs(obs))
        return self.actor(features), self.critic(features)


class Recurrent(nn.Module):
    """Actor and critic share an LSTM."""

    def __init__(self) -> None:
        super().__init__()
        self.body = nn.Sequential(nn.Linear(4, 64), nn.ReLU())
        self.lstm = nn.LSTMCell(64, 32)
        self.actor = nn.Linear(32, 4)
        self.critic = nn.Linear(32, 1)

    def forward(self, obs: dict[str, Tensor], hx: Tensor, cx: Tensor) -> tuple[Tensor, Tensor, Tensor, Tensor]:
        """Return the logits, the value and the next state."""
        hx, cx = self.lstm(self.body(_join_inputs(obs)), (hx, cx))
        return self.actor(hx), self.critic(hx), hx, cx


def train(env: Any, seed: int, **options: Any) -> dict[str, Any]:
    """Train A3C with one worker in a directory that is thrown away, and return its last metrics."""
    with tempfile.TemporaryDirectory() as place:
        run = Path(place, "run")
        common: dict[str, Any] = {"workers": 1, "backend": "thread", "verdict": False, "show": "none"}
        ss.train(env, algorithm="a3c", seed=seed, run=run, target_window=EPISODES, **common, **options)
        return dict(json.loads((run / "metrics.jsonl").read_text().splitlines()[-1]))


def compare_hindsight(task: str, seeds: list[int]) -> None:
    """Print the success rates on a grid, in a row for each network."""
    name, arguments, steps = GRIDS[task]
    for network in (Shared, Recurrent):
        cells = []
        for hindsight in (0, 1):
            options = {"env_kwargs": arguments, "network": network, "algo": {"hindsight": hindsight}}
            rates = [train(Grid, seed, total_steps=steps, **options)["success_rate"] for seed in seeds]
            cells.append(" · ".join(f"{rate:.0%}" for rate in rates))
        without, with_it = cells
        print(f"| {name}, {steps:,} steps | {network.__name__} | `algo.hindsight 1` | {without} | {with_it} |")


def compare_replays(seeds: list[int]) -> None:
    """Print the returns on CartPole, in a row for each sampler."""

    def list_returns(**options: Any) -> str:
        runs = [train("CartPole-v1", seed, total_steps=REPLAY_STEPS, **options) for seed in seeds]
        return " · ".join(f"{run['return']:.0f} ({run['updates']:,} updates)" for run in runs)

    without = list_returns()
    for kind in ("prioritized", "uniform"):
        returns = list_returns(replay={"kind": kind})
        print(f"| CartPole-v1, {REPLAY_STEPS:,} steps | built in | `replay.kind {kind}` | {without} | {returns} |")


def main() -> None:
    """Print the table."""
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("--seeds", type=int, nargs="+", default=[0, 1, 2])
    parser.add_argument("--tasks", nargs="+", choices=[*GRIDS, "replay"], default=[*GRIDS, "replay"])
    arguments = parser.parse_args()
    print("Success rate or mean return at the end of training, seed after seed\n")
    print("| task | network | option | without | with |\n| --- | --- | --- | --- | --- |")
    for task in arguments.tasks:
        if task == "replay":
            compare_replays(arguments.seeds)
        else:
            compare_hindsight(task, arguments.seeds)


if __name__ == "__main__":
    main()
