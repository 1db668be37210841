"""The one clock that deadlines read. Heartbeats and timeouts of processes keep the system's clock.

Each machine has its own `time.perf_counter`, so a job on another node follows its caller's.
"""

from __future__ import annotations

import time
from collections.abc import Callable

_offset = [0.0]
_source: list[Callable[[], float]] = [time.perf_counter]


def read_clock() -> float:
    """Return the time of the machine that has given this process its job."""
    return _source[0]() + _offset[0]


def set_clock_offset(seconds: float) -> None:
    """Say by how much the caller's clock is ahead of this machine's."""
    _offset[0] = seconds


def replace_clock(source: Callable[[], float] = time.perf_counter) -> None:
    """Let this process read another time, such as a test's, which advances with the steps of an environment."""
    _source[0] = source
