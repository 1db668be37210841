"""Makes a simulator as slow as another would be."""

from __future__ import annotations

import time
from collections.abc import Callable
from typing import Any

import gymnasium as gym


class Slowed(gym.Wrapper):
    """Computes until each step has taken `seconds` of the CPU."""

    def __init__(self, make: Callable[[], gym.Env], seconds: float) -> None:
        super().__init__(make())
        self.seconds = seconds

    def step(self, action: Any) -> Any:
        end = time.thread_time() + self.seconds
        result = self.env.step(action)
        while time.thread_time() < end:
            pass
        return result
