"""Explore with a bonus of your own: curiosity, the error of a model that learns to predict the next observation.

Run it with: python examples/own_bonus.py

On the command line: `slipstream train deep-sea --explore examples/own_bonus.py`.
"""

from __future__ import annotations

import argparse

import torch
from torch import Tensor, nn

import slipstream as ss


class Bonus(nn.Module):
    """For discrete actions. All workers share its parameters, and checkpoints hold them."""

    def __init__(self, obs_dim: int, n_actions: int) -> None:
        super().__init__()
        self.n_actions = n_actions
        self.model = nn.Sequential(nn.Linear(obs_dim, 128), nn.ReLU(), nn.Linear(128, n_actions * obs_dim))

    def forward(self, obs: Tensor, action: Tensor, next_obs: Tensor) -> Tensor:
        """Return the bonus of each transition."""
        outcomes: Tensor = self.model(obs).view(len(obs), self.n_actions, -1)
        predicted = outcomes[torch.arange(len(obs)), action]
        return (predicted - next_obs).square().sum(1)

    def loss(self, obs: Tensor, action: Tensor, next_obs: Tensor) -> Tensor:
        """Return what the run's optimizer minimizes beside the algorithm's loss."""
        return self.forward(obs, action, next_obs).mean()


def main() -> None:
    """Train on a task whose reward random actions find once in 1,024 episodes, and replay the run."""
    parser = argparse.ArgumentParser()
    parser.add_argument("--total-steps", type=int, default=100_000)
    parser.add_argument("--run", help="directory of the run; default runs/<env>-<algorithm>-<time>")
    options = parser.parse_args()

    run = ss.train("deep-sea", explore=Bonus, total_steps=options.total_steps, run=options.run)
    print(f"mean return {run.mean_return:.2f}, without the bonus; the treasure is worth 1")
    print(f"the replay is identical: {ss.replay(run).identical}")


if __name__ == "__main__":
    main()
