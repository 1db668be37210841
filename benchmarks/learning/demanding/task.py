"""The base class of the demanding tasks, and the random series that they share."""

from __future__ import annotations

import math
from typing import Any, ClassVar

import gymnasium as gym
import numpy as np
from numpy.typing import ArrayLike, NDArray

Array = NDArray[Any]


class Task(gym.Env):
    """An environment in raw units, with two rules that use only its observations.

    `begin` samples all of an episode's chance, so a seed gives every policy the same luck. A rule keeps its state in
    `memo`, which `reset` clears.

    Attributes:
        STEPS: the length of an episode.
        EPISODES: the episodes of a score.
        FINITE: the last step is the task's own end, and no time limit.
    """

    STEPS: ClassVar[int]
    EPISODES: ClassVar[int]
    FINITE: ClassVar[bool] = False

    def reset(self, *, seed: int | None = None, options: Any = None) -> tuple[Any, dict[str, Any]]:
        super().reset(seed=seed)
        self.t = 0
        self.memo: Any = None
        self.begin(self.np_random)
        return self.observe(), {}

    def step(self, action: Any) -> tuple[Any, float, bool, bool, dict[str, Any]]:
        reward, ended = self.advance(action)
        self.t += 1
        late = self.t >= self.STEPS
        terminated = bool(ended or (late and self.FINITE))
        return self.observe(), float(reward), terminated, late and not terminated, {}

    def begin(self, rng: np.random.Generator) -> None:
        """Sample an episode."""
        raise NotImplementedError

    def observe(self) -> Any:
        """Return the observation."""
        raise NotImplementedError

    def advance(self, action: Any) -> tuple[float, bool]:
        """Apply an action; returns the reward and whether the episode has terminated."""
        raise NotImplementedError

    def reference(self, obs: Any) -> Any:
        """Return the action of a strong classical method."""
        raise NotImplementedError

    def naive(self, obs: Any) -> Any:
        """Return the action of a rule that takes five minutes to write."""
        raise NotImplementedError


def make_box(low: ArrayLike, high: ArrayLike, shape: tuple[int, ...] | None = None) -> gym.spaces.Box:
    """Make a Box of float32, from scalar bounds and a shape or from arrays of bounds."""
    if shape is None:
        return gym.spaces.Box(np.float32(low), np.float32(high))
    return gym.spaces.Box(low, high, shape, np.float32)


def clip(value: float, low: float, high: float) -> float:
    """Clip a scalar, which takes NumPy fifty times as long."""
    return min(max(value, low), high)


def sample_autoregression(rng: np.random.Generator, steps: int, memory: float) -> list[float]:
    """Sample x[t] = memory x[t - 1] + noise, with variance 1."""
    series = rng.standard_normal(steps).tolist()
    shock = math.sqrt(1 - memory**2)
    for t in range(1, steps):
        series[t] = memory * series[t - 1] + shock * series[t]
    return series


def sample_counts(rng: np.random.Generator, mean: float, variance: float, size: int | tuple[int, ...]) -> Array:
    """Sample negative binomial demand."""
    return rng.negative_binomial(mean**2 / (variance - mean), mean / variance, size)
