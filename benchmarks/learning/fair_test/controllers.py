"""One weak controller, in the ways in which people write it."""

from __future__ import annotations

import threading
import time
from collections.abc import Callable
from typing import Any, ClassVar

import numpy as np


def proportional(obs: np.ndarray) -> np.ndarray:
    """A function without state."""
    return np.clip(-0.8 * obs[:1], -1, 1)


def do_nothing(obs: np.ndarray) -> np.ndarray:
    """The baseline of Grid2Op's competitions."""
    return np.zeros(1, np.float32)


class PI:
    """A class."""

    def __init__(self) -> None:
        self.reset()

    def reset(self) -> None:
        """Begin an episode."""
        self.integral = 0.0

    def __call__(self, obs: np.ndarray, dt: float = 1.0) -> np.ndarray:
        self.integral = float(np.clip(self.integral - 0.15 * obs[0] * dt, -1, 1))
        return np.clip(self.integral + proportional(obs), -1, 1)


LOOPS = [PI(), PI()]
CASCADE = {"inner": PI()}
integral = 0.0


def listed(obs: np.ndarray) -> np.ndarray:
    """A function that calls a list of objects."""
    return sum(loop(obs) for loop in LOOPS) / 2


def _ask_inner_loop(obs: np.ndarray) -> np.ndarray:
    return CASCADE["inner"](obs)


def nested(obs: np.ndarray) -> np.ndarray:
    """A function whose state is behind another function."""
    return _ask_inner_loop(obs)


def with_global(obs: np.ndarray) -> np.ndarray:
    """A function with a global variable, which nothing resets."""
    global integral
    integral = float(np.clip(integral - 0.15 * obs[0], -1, 1))
    return np.clip(integral + proportional(obs), -1, 1)


class WithClassState:
    """Its instances share their integral, which each of them clears."""

    shared: ClassVar[PI] = PI()

    def __init__(self) -> None:
        self.shared.reset()

    def __call__(self, obs: np.ndarray) -> np.ndarray:
        return self.shared(obs)


class Tripping(PI):
    """Its class counts the episodes with the highest loads, and gives up after the first."""

    trips = 0

    def __init__(self) -> None:
        super().__init__()
        self.has_tripped = Tripping.trips > 0

    def __call__(self, obs: np.ndarray, dt: float = 1.0) -> np.ndarray:
        Tripping.trips += bool(obs[1] > 0.7)
        return do_nothing(obs) if self.has_tripped else super().__call__(obs)


class Dithering(PI):
    """It draws from the global generator."""

    def __call__(self, obs: np.ndarray, dt: float = 1.0) -> np.ndarray:
        return np.clip(super().__call__(obs) + np.random.normal(0, 0.2), -1, 1)  # noqa: NPY002


class Shooting(PI):
    """It samples without a seed, as a model predictive controller may."""

    def __init__(self) -> None:
        super().__init__()
        self.rng = np.random.default_rng()

    def __call__(self, obs: np.ndarray, dt: float = 1.0) -> np.ndarray:
        return np.clip(super().__call__(obs) + self.rng.normal(0, 0.2), -1, 1)


def clairvoyant(obs: np.ndarray, env: Any) -> np.ndarray:
    """It reads the load from the environment."""
    return np.clip(proportional(obs) - 0.5 * env.unwrapped.load, -1, 1)


class Locked(PI):
    """An object of it cannot be copied."""

    def __init__(self) -> None:
        super().__init__()
        self.lock = threading.Lock()


class Timed(PI):
    """It reads the clock, but only for its statistics."""

    def __call__(self, obs: np.ndarray, dt: float = 1.0) -> np.ndarray:
        self.called_at = time.perf_counter()
        return super().__call__(obs)


class WallClock(PI):
    """It takes its time step from the clock, as simple-pid does. Deployed, a step takes a second."""

    def reset(self) -> None:
        super().reset()
        self.then = time.monotonic()

    def __call__(self, obs: np.ndarray, dt: float = 0.0) -> np.ndarray:
        now = time.monotonic()
        dt = dt or now - self.then
        self.then = now
        return super().__call__(obs, dt)


def forget_state() -> None:
    """Leave this module as a new process has it."""
    global integral
    integral = 0.0
    Tripping.trips = 0
    for loop in (*LOOPS, *CASCADE.values()):
        loop.reset()


CONTROLLERS: dict[str, Callable[[], Any]] = {
    "function": lambda: proportional,
    "constant": lambda: do_nothing,
    "class": lambda: PI,
    "object": PI,
    "list of objects": lambda: listed,
    "nested function": lambda: nested,
    "global variable": lambda: with_global,
    "class attribute": lambda: WithClassState,
    "rare state": lambda: Tripping,
    "global generator": lambda: Dithering,
    "unseeded generator": lambda: Shooting,
    "reads the environment": lambda: clairvoyant,
    "cannot be copied": Locked,
    "logs the time": lambda: Timed,
    "wall clock": lambda: WallClock,
}
