"""What `any_network.py` and its compiled peers share: the configuration of PPO, and the count of steps."""

from __future__ import annotations

import json
import math
import sys
import time
from collections.abc import Callable
from dataclasses import dataclass


@dataclass(frozen=True)
class Setting:
    """The configuration that our run has derived. `network` is `module:function`, and makes a `Pair`."""

    env: str
    network: str
    seed: int
    envs: int
    normalize_observations: bool
    normalize_rewards: bool
    rollout_steps: int
    epochs: int
    minibatches: int
    gamma: float
    gae_lambda: float
    learning_rate: float
    epsilon: float
    clip_range: float
    entropy: float
    value_coefficient: float
    max_gradient_norm: float


class Tally:
    """The steps and the mean return at the last update within so many seconds from now."""

    def __init__(self, seconds: float) -> None:
        self.seconds = seconds
        self.deadline = time.perf_counter() + seconds
        self.steps = 0
        self.mean_return = math.nan

    def note_update(self, steps: int, mean_return: float) -> bool:
        """Count an update if it is in time, and return whether it is."""
        if time.perf_counter() > self.deadline:
            return False
        self.steps = steps
        self.mean_return = mean_return
        return True

    def describe_figures(self) -> dict[str, float]:
        """Return the steps/s of all the seconds, and the mean return."""
        return {"rate": self.steps / self.seconds, "return": self.mean_return}


def run_peer(train: Callable[[Setting, int, Tally], None]) -> None:
    """Train with the command's arguments, which are a setting as JSON, threads and seconds, and print the figures."""
    setting, threads, seconds = sys.argv[1:]
    tally = Tally(float(seconds))
    train(Setting(**json.loads(setting)), int(threads), tally)
    print(json.dumps(tally.describe_figures()))
