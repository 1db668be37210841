"""Measures a trial's speed within a time slice, without the time that its workers take to start."""

from __future__ import annotations

import time

from slipstream.config.run import Run


class SpeedMeter:
    """Times the steps between the first and the last change of a run's count."""

    def __init__(self, run: Run, first_step: int) -> None:
        # The first steps of an off-policy run come without updates, and so much faster.
        self.skipped_steps = max(first_step, run.first_step + run.replay.start * run.has_replay)
        self.first: tuple[float, int] | None = None
        self.last: tuple[float, int] | None = None

    def note(self, steps: int) -> None:
        """Take the run's present count of steps."""
        if steps > (self.last[1] if self.last else self.skipped_steps):
            self.last = time.monotonic(), steps
            self.first = self.first or self.last

    @property
    def seconds(self) -> float:
        """The time that has been measured."""
        return self.last[0] - self.first[0] if self.first and self.last else 0.0

    @property
    def speed(self) -> float:
        """The steps per second; 0 until two changes have been seen."""
        return (self.last[1] - self.first[1]) / self.seconds if self.first and self.last and self.seconds else 0.0
