"""Whether networks that need the whole contract learn: a declared state, an actor with critics, and BatchNorm.

    python -m benchmarks.learning.own_networks [--only memory reach board] [--seeds 0 1 2]

`memory`: convolutions, an LSTM and attention over its past outputs; A3C with eight workers. Chance returns 0.25.
`reach`: an actor and critics with SAC and HER on FetchReach, beside the built-in ones (extra robotics). Both
    get standardized observations.
`board`: a residual Q-network with BatchNorm and a mask on tic-tac-toe, against perfect play (extra openspiel).
"""

from __future__ import annotations

import argparse
import tempfile
from typing import Any

import gymnasium as gym
import numpy as np
import torch
from torch import Tensor, nn

import slipstream as ss
from slipstream.tools.arena.tournament import arena

WIDTH = 32
WINDOW = 4
MEMORY_STEPS = 400_000
MEMORY_TARGET = 0.95
REACH_STEPS = 6_000
BOARD_STEPS = 100_000
GAMES = 400


class Cue(gym.Env):
    """The first image lights one of four corners, which the sixth action must name."""

    observation_space = gym.spaces.Box(0, 1, (1, 6, 6))
    action_space = gym.spaces.Discrete(4)

    def reset(self, *, seed: int | None = None, options: Any = None) -> Any:
        super().reset(seed=seed)
        self.cue = int(self.np_random.integers(4))
        self.time = 0
        image = self.draw_noise()
        image[0, 4 * (self.cue // 2) :, 4 * (self.cue % 2) :][:2, :2] = 1
        return image, {}

    def draw_noise(self) -> np.ndarray:
        return 0.2 * self.np_random.random((1, 6, 6), np.float32)

    def step(self, action: Any) -> Any:
        self.time += 1
        is_over = self.time == 6
        return self.draw_noise(), float(is_over and action == self.cue), is_over, False, {}


class Attending(nn.Module):
    def __init__(self) -> None:
        super().__init__()
        self.body = nn.Sequential(nn.Conv2d(1, 8, 3), nn.ReLU(), nn.Conv2d(8, 8, 3), nn.ReLU(), nn.Flatten())
        self.cell = nn.LSTMCell(32, WIDTH)
        self.attention = nn.MultiheadAttention(WIDTH, 2, batch_first=True)
        self.actor = nn.Linear(WIDTH, 4)
        self.critic = nn.Linear(WIDTH, 1)

    def initial_state(self, batch_size: int) -> tuple[Tensor, ...]:
        return torch.zeros(batch_size, WIDTH), torch.zeros(batch_size, WIDTH), torch.zeros(batch_size, WINDOW, WIDTH)

    def forward(self, image: Tensor, state: tuple[Tensor, ...]) -> dict[str, Any]:
        hx, cx = self.cell(self.body(image), state[:2])
        past = torch.cat([state[2][:, 1:], hx[:, None]], 1)
        x = hx + self.attention(hx[:, None], past, past, need_weights=False)[0][:, 0]
        return {"logits": self.actor(x), "value": self.critic(x), "state": (hx, cx, past)}


def make_layers(inputs: int, outputs: int) -> nn.Module:
    return nn.Sequential(nn.Linear(inputs, 64), nn.ReLU(), nn.Linear(64, 64), nn.ReLU(), nn.Linear(64, outputs))


class Actor(nn.Module):
    def __init__(self, obs_dim: int, n_actions: int) -> None:
        super().__init__()
        self.layers = make_layers(obs_dim, 2 * n_actions)

    def forward(self, obs: Tensor) -> tuple[Tensor, Tensor]:
        mean, log_std = self.layers(obs).chunk(2, 1)
        return mean, log_std


class Critic(nn.Module):
    def __init__(self, obs_dim: int, n_actions: int) -> None:
        super().__init__()
        self.layers = make_layers(obs_dim + n_actions, 1)

    def forward(self, obs: Tensor, action: Tensor) -> Tensor:
        return self.layers(torch.cat([obs, action], 1))


class Residual(nn.Module):
    def __init__(self, obs_shape: tuple[int, ...], n_actions: int) -> None:
        super().__init__()
        self.stem = nn.Sequential(nn.Flatten(), nn.Linear(int(np.prod(obs_shape)), 128), nn.BatchNorm1d(128), nn.ReLU())
        self.block = nn.Sequential(nn.Linear(128, 128), nn.BatchNorm1d(128), nn.ReLU(), nn.Linear(128, 128))
        self.head = nn.Linear(128, n_actions)

    def forward(self, board: Tensor, mask: Tensor) -> Tensor:
        x = self.stem(board)
        return self.head((x + self.block(x)).relu()).masked_fill(~mask, -torch.inf)


def measure_memory(options: dict[str, Any]) -> str:
    """Give the return of the delivered policy."""
    options = options | {"total_steps": MEMORY_STEPS, "target_return": MEMORY_TARGET}
    run = ss.train(Cue, network=Attending, algorithm="a3c", workers=8, **options)
    return f"{ss.evaluate(run, episodes=100, seed=1_000).mean:.2f} after {run.steps:,}"


def measure_reach(options: dict[str, Any]) -> str:
    """Give the success rates of the built-in networks, and of the own ones with twice the steps."""
    options = options | {"normalize_observations": True}  # as the preset does for the built-in ones
    rates = []
    for network, steps in ((None, REACH_STEPS), ({"actor": Actor, "critic": Critic}, 2 * REACH_STEPS)):
        own = options | {"run": f"{options['run']}-{steps}"}
        run = ss.train("FetchReach-v4", network=network, algorithm="sac", total_steps=steps, **own)
        rates.append(f"{ss.evaluate(run, episodes=50, seed=1_000).success_rate:.2f} after {steps:,}")
    return f"built in {rates[0]}, own {rates[1]}"


def measure_board(options: dict[str, Any]) -> str:
    """Count the games that are lost to perfect play."""
    run = ss.train("openspiel:tic_tac_toe", network=Residual, algorithm="dqn", total_steps=BOARD_STEPS, **options)
    score = arena([run, "perfect"], games=GAMES, opening=0).matches[0, 1]
    return f"{sum(losses for _, _, losses in score.seats)} of {GAMES} lost"


def main() -> None:
    tasks = {"memory": measure_memory, "reach": measure_reach, "board": measure_board}
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("--only", nargs="+", choices=tasks, default=list(tasks))
    parser.add_argument("--seeds", nargs="+", type=int, default=[0, 1, 2])
    args = parser.parse_args()
    print("| task | seed | result |\n| --- | --- | --- |")
    for name in args.only:
        for seed in args.seeds:
            with tempfile.TemporaryDirectory() as folder:
                options = {"seed": seed, "run": f"{folder}/run", "verdict": False, "show": "none"}
                print(f"| {name} | {seed} | {tasks[name](options)} |", flush=True)


if __name__ == "__main__":
    main()
