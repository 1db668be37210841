"""Measures a trial's speed within a time slice, without the time that its workers take to start."""

from __future__ import annotations

from slipstream.config.run import Run
from slipstream.store.counters import Counter, Phase
from slipstream.system.clock import read_clock
from slipstream.training.callbacks import Progress

MAX_ABSENT_FRACTION = 0.1


class SpeedMeter:
    """Times the steps between the first and the last change of a run's count."""

    def __init__(self, run: Run, first_step: int) -> None:
        # The first steps of an off-policy run come without updates, and so much faster.
        self.skipped_steps = max(first_step, run.first_step + run.replay.start * run.has_replay)
        self.first: tuple[float, int] | None = None
        self.last: tuple[float, int] | None = None

    def skip_start(self, progress: Progress) -> None:
        """Begin again after an update that some workers were not there for. A straggler does not count."""
        phases = progress.context.store.rows[:, Counter.PHASE]
        if progress.context.supervisor.is_starting and (phases == Phase.STARTING).mean() > MAX_ABSENT_FRACTION:
            self.first = None

    def note(self, steps: int) -> None:
        """Take the run's present count of steps."""
        if steps > (self.last[1] if self.last else self.skipped_steps):
            self.last = read_clock(), steps
            self.first = self.first or self.last

    @property
    def seconds(self) -> float:
        """The time that has been measured."""
        return self.last[0] - self.first[0] if self.first and self.last else 0.0

    @property
    def speed(self) -> float:
        """The steps per second; 0 until two changes have been seen."""
        return (self.last[1] - self.first[1]) / self.seconds if self.first and self.last and self.seconds else 0.0
