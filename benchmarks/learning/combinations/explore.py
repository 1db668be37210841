"""Whether UCB and RND lead a network of the user's to a sparse goal that it misses without them.

    python -m benchmarks.learning.combinations.explore

The maze is one winding corridor, and only its far end is rewarded. In the deep sea, one of 1,024 ways is. A run has one
worker, and otherwise the derived defaults, or the deep sea's preset. It ends when the mean return of 100 training
episodes is 0.9, of at most 1. A cell has the steps until then, or else the last mean return.
"""

from __future__ import annotations

import argparse
import tempfile
import time
from typing import Any

import gymnasium as gym
import torch
from gymnasium import spaces
from torch import Tensor, nn

import slipstream as ss

MAZE = (
    "S.....",
    "#####.",
    "......",
    ".#####",
    ".....G",
)
MOVES = ((0, 1), (1, 0), (0, -1), (-1, 0))
HORIZON = 40  # the goal is 19 steps away
ROWS = {  # the algorithm, the task, the step limit and the methods
    "a3c": ("a3c", "maze", 60_000, ("none", "ucb", "rnd")),
    "ppo": ("ppo", "maze", 30_000, ("none", "ucb", "rnd")),
    "dqn-ucb": ("dqn", "deep sea", 8_000, ("none", "ucb")),
    "dqn-rnd": ("dqn", "maze", 40_000, ("none", "rnd")),
}
TARGET = 0.9


class Maze(gym.Env[int, int]):
    """The observation is the number of the agent's cell."""

    def __init__(self) -> None:
        self.observation_space = spaces.Discrete(len(MAZE) * len(MAZE[0]))
        self.action_space = spaces.Discrete(len(MOVES))
        self.row = self.column = self.steps = 0

    def reset(self, *, seed: int | None = None, options: dict[str, Any] | None = None) -> tuple[int, dict[str, Any]]:
        """Begin at S."""
        super().reset(seed=seed)
        self.row = self.column = self.steps = 0
        return 0, {}

    def step(self, action: int) -> tuple[int, float, bool, bool, dict[str, Any]]:
        """Move, unless a wall is in the way."""
        row, column = self.row + MOVES[action][0], self.column + MOVES[action][1]
        if 0 <= row < len(MAZE) and 0 <= column < len(MAZE[0]) and MAZE[row][column] != "#":
            self.row, self.column = row, column
        self.steps += 1
        is_goal = MAZE[self.row][self.column] == "G"
        return self.row * len(MAZE[0]) + self.column, float(is_goal), is_goal, self.steps == HORIZON, {}


class ActorCritic(nn.Module):
    """Logits and a value from a shared layer."""

    def __init__(self, obs_dim: int, n_actions: int) -> None:
        super().__init__()
        self.body = nn.Linear(obs_dim, 64)
        self.actor = nn.Linear(64, n_actions)
        self.critic = nn.Linear(64, 1)

    def forward(self, obs: Tensor) -> tuple[Tensor, Tensor]:
        """Return the logits and the value."""
        x = torch.tanh(self.body(obs))
        return self.actor(x), self.critic(x)


def make_q_network(obs_dim: int, n_actions: int) -> nn.Module:
    """Make a network of Q-values."""
    return nn.Sequential(nn.Linear(obs_dim, 64), nn.ReLU(), nn.Linear(64, n_actions))


TASKS: dict[str, dict[str, Any]] = {"maze": {"env": Maze}, "deep sea": {"env": "deep-sea", "env_kwargs": {"size": 10}}}


def train(algorithm: str, explore: str, seed: int, task: str, steps: int) -> str:
    """Train one run, and return its cell of the table."""
    with tempfile.TemporaryDirectory() as place:
        run = ss.train(
            network=make_q_network if algorithm == "dqn" else ActorCritic,
            algorithm=algorithm,
            explore=explore,
            seed=seed,
            workers=1,
            backend="thread",
            verdict=False,
            run=f"{place}/run",
            show="none",
            total_steps=steps,
            target_return=TARGET,
            **TASKS[task],
        )
    return f"{run.steps:,}" if run.mean_return >= TARGET else f"missed ({run.mean_return:.2f})"


def main() -> None:
    """Print a table."""
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("--seeds", type=int, nargs="+", default=[0, 1, 2])
    parser.add_argument("--rows", nargs="+", default=list(ROWS), choices=list(ROWS))
    asked = parser.parse_args()
    print(f"| algorithm | task | step limit | explore | {' | '.join(f'seed {seed}' for seed in asked.seeds)} |")
    print("| --- | --- | ---: | --- |" + " ---: |" * len(asked.seeds))
    for algorithm, task, steps, methods in (ROWS[name] for name in asked.rows):
        for explore in methods:
            cells = [train(algorithm, explore, seed, task, steps) for seed in asked.seeds]
            print(f"| {algorithm} | {task} | {steps:,} | {explore} | {' | '.join(cells)} |", flush=True)
    print(f"\n{time.process_time() / 60:.1f} CPU minutes in this process")


if __name__ == "__main__":
    main()
