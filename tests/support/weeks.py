"""A plant whose episodes the options of `reset` choose, and whose metrics are known exactly."""

from __future__ import annotations

from pathlib import Path
from typing import Any

import gymnasium as gym
import numpy as np


class Plant(gym.Env):
    """The power in steps 1 to 10 is the action times `size` times the step. The price is the number of the week."""

    observation_space = gym.spaces.Box(0, 100, (2,))
    action_space = gym.spaces.Box(0, 1, (1,))

    def __init__(self, size: float = 1.0, log: str = "") -> None:
        self.size = size
        self.log = log

    def reset(self, *, seed: int | None = None, options: Any = None) -> Any:
        super().reset(seed=seed)
        self.week = range(100)[options["week"]]
        self.time = 0
        self.carbon = 0.0
        return np.float32([0, self.week]), {}

    def step(self, action: Any) -> Any:
        self.time += 1
        power = float(action[0]) * self.size * self.time
        self.carbon += 2 * power
        info = {"power": power, "bill": {"total": np.float32([self.week * power])}}
        if power > 7:
            info["cost"] = True
        if self.log and self.time == 1:
            with Path(self.log).open("a") as stream:
                print(self.week, file=stream)
        return np.float32([self.time, self.week]), power + self.week, False, self.time == 10, info


def list_weeks(first: int, end: int) -> list[dict[str, Any]]:
    return [{"name": f"week {week}", "options": {"week": week}} for week in range(first, end)]


def read_carbon(env: Any) -> float:
    return env.unwrapped.carbon


def run_fully(obs: Any) -> Any:
    return np.float32([1])


def run_half(obs: Any) -> Any:
    return np.float32([0.5])
