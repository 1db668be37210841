"""The clock of deadlines. Each machine has its own `time.monotonic`, so a job on another node follows its caller's."""

from __future__ import annotations

import time

_offset = [0.0]


def read_callers_clock() -> float:
    """Return the `time.monotonic` of the machine that has given this process its job."""
    return time.monotonic() + _offset[0]


def set_clock_offset(seconds: float) -> None:
    """Say by how much the caller's clock is ahead of this machine's."""
    _offset[0] = seconds
