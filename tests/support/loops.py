"""A linear loop whose best gain bears no delay, and whose responses python-control can compute."""

from __future__ import annotations

from typing import Any

import gymnasium as gym
import numpy as np

STEPS = 40
POLE, EFFECT = 0.9, 0.5
DISTURBANCES = np.zeros(STEPS)
DISTURBANCES[[0, STEPS // 2]] = 1, -1


class Loop(gym.Env):
    """x' = pole x + effect u + size d. It observes x, a clock and a flag."""

    observation_space = gym.spaces.Box(-np.inf, np.inf, (3,))
    action_space = gym.spaces.Box(-10, 10, (1,))

    def __init__(self, effect: float = EFFECT, steps: int = STEPS) -> None:
        self.effect = effect
        self.steps = steps

    def reset(self, *, seed: int | None = None, options: Any = None) -> Any:
        super().reset(seed=seed)
        self.size = self.np_random.uniform(0.9, 1.1)
        self.x = 0.0
        self.time = 0
        self.executed: list[float] = []
        return self.observe(), {}

    def step(self, action: np.ndarray) -> Any:
        self.executed.append(float(action[0]))
        self.x = POLE * self.x + self.effect * self.executed[-1] + self.size * DISTURBANCES[self.time % STEPS]
        self.time += 1
        return self.observe(), -(self.x**2), False, self.time == self.steps, {}

    def observe(self) -> np.ndarray:
        return np.float32([self.x, self.time / STEPS, self.time % 3 == 0])


def regulate(obs: np.ndarray, kp: float = 0.3) -> np.ndarray:
    return -kp * obs[:1]


def compute_response(kp: float, delay: int = 0, gain: float = 1.0, lag: float = 0.0) -> np.ndarray:
    """Compute x after each step, for a size of 1."""
    import control

    z = control.tf([1, 0], [1], True)
    actuator = EFFECT * kp * gain * (1 - lag) * z / (z - lag) / z**delay
    closed = control.feedback(1 / (z - POLE), actuator)
    return control.forced_response(closed, inputs=np.append(DISTURBANCES, 0)).outputs[1:]
