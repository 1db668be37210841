"""Limits the time of a measurement from which options are derived."""

from __future__ import annotations

import math
import time

from slipstream.config.run import Run
from slipstream.planning.time_limits import get_time_limit
from slipstream.system.resources import read_own_clock


class Timer:
    """Counts `seconds` from its creation, in one thread.

    Waiting for a core counts only if the run has a limit of time. Other runs then measure the same on a busy machine.
    """

    def __init__(self, run: Run, seconds: float) -> None:
        self.read_clock = read_own_clock if math.isinf(get_time_limit(run)) else time.monotonic
        self.deadline = self.read_clock() + seconds
        self.earliest_end = time.monotonic() + seconds

    def has_expired(self) -> bool:
        """Tell whether the time is over."""
        if time.monotonic() < self.earliest_end:  # `read_own_clock` costs as much as a cheap step
            return False
        remaining = self.deadline - self.read_clock()
        self.earliest_end = time.monotonic() + remaining
        return remaining <= 0
