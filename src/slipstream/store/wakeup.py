"""Busy waiting for the short waits of synchronous workers."""

from __future__ import annotations

from collections.abc import Callable
from time import perf_counter

SPIN_SECONDS = 1e-3  # seconds for which a wait may be busy
MAX_SKIPPED_SPINS = 255  # the most waits without spinning after a spin that failed


class Spinner:
    """Busy-waits where waits are short, as a sleeping core is slow to wake.

    It backs off exponentially where waits are long, or the awaited worker needs this core or interpreter.
    """

    def __init__(self) -> None:
        self.pause = self.left = 0  # waits between two tries; before the next

    def until(self, done: Callable[[], bool]) -> None:
        """Return when `done`, or sooner: then the caller is to sleep."""
        if self.left:
            self.left -= 1
            return
        end = perf_counter() + SPIN_SECONDS
        while perf_counter() < end:
            if done():
                self.pause //= 2
                return
        self.left, self.pause = self.pause, min(2 * self.pause + 1, MAX_SKIPPED_SPINS)
