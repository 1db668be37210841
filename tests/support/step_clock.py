"""A clock of deadlines that advances with the steps of an environment, in all processes of a run.

A worker imports this module with its environment, and then follows the clock that the environment variable names.
"""

from __future__ import annotations

import os
import threading
import time
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path
from typing import Any

import gymnasium as gym
import numpy as np

from slipstream.system.clock import replace_clock

VARIABLE = "TESTS_STEP_CLOCK"
SPEED_UP = 20  # the parent polls in real time, so a step still takes a part of its seconds
_leads: dict[str, np.ndarray] = {}  # by how much the clock is ahead of the real one, by the file that shares that
_own = threading.local()


def _find_lead() -> np.ndarray:
    file = os.environ.get(VARIABLE, "")
    if file not in _leads:
        _leads[file] = np.memmap(file, np.float64, "r+").view(np.ndarray) if file else np.zeros(1)
    return _leads[file]


def read_step_clock() -> float:
    return time.perf_counter() + float(_find_lead()[0])


def spend(seconds: float, real_seconds: float | None = None) -> None:
    """Let a step take so long. The steps of several workers overlap, as on a core each."""
    lead = _find_lead()
    real_seconds = seconds / SPEED_UP if real_seconds is None else real_seconds
    skipped = seconds - real_seconds
    _own.lead = max(getattr(_own, "lead", 0.0), lead[0] - skipped) + skipped
    _own.lead = min(_own.lead, lead[0] + skipped)  # it may be left from another test's clock
    lead[0] = max(lead[0], _own.lead)
    time.sleep(real_seconds)


@contextmanager
def use_step_clock(place: Path) -> Iterator[None]:
    file = place / "clock"
    np.zeros(1).tofile(file)
    os.environ[VARIABLE] = str(file)
    try:
        yield
    finally:
        del os.environ[VARIABLE]


class Slowed(gym.Wrapper):
    """Each step takes `seconds` of the clock."""

    def __init__(self, env: gym.Env, seconds: float) -> None:
        super().__init__(env)
        self.seconds = seconds

    def step(self, action: Any) -> Any:
        spend(self.seconds)
        return super().step(action)


class TrainingClock:
    """A callback that lets each step of training take `seconds` more, whatever the environment and its node.

    The workers step on in real time while the parent polls and stops them, and a faster CPU makes more such steps. So
    an update advances the clock only up to the deadline, and beyond it only if the run has ignored that deadline.
    """

    def __init__(self, seconds: float) -> None:
        self.seconds = seconds
        self.steps: dict[Path, int] = {}  # of each trial
        self.passed: dict[Path, float] = {}  # the deadline that an update has reached
        self.lock = threading.Lock()

    def on_update(self, progress: Any) -> None:
        context = progress.context
        place = context.directory
        with self.lock:
            before = self.steps.get(place, context.first_step)
            self.steps[place] = progress.steps
            seconds = self.seconds * max(0, progress.steps - before)
            left = context.deadline - read_step_clock()
            is_ignored = self.passed.get(place) == context.deadline and context.ended is None
            _find_lead()[0] += seconds if is_ignored else min(seconds, max(0.0, left))
            if seconds >= left:
                self.passed[place] = context.deadline


replace_clock(read_step_clock)
