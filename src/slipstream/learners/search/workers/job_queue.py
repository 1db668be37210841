"""The order in which a worker begins its episodes.

Between two generations a worker has to wait for the others and for the learner. It keeps some episodes of the
incumbent's test for that time. Overlapping the generations would also fill it, but CMA-ES then needs more of them.
"""

from __future__ import annotations

from collections import deque

from slipstream.learners.search.batches import PURPOSES, Purpose
from slipstream.learners.search.evolution.incumbent import MIN_GENERATIONS
from slipstream.learners.search.workers.exchange import EpisodeJob

COPIES_PER_FILLER = 12  # so that the episodes for one gap are few beside those of a generation


class JobQueue:
    """`due` are to begin as soon as there is room, and `kept` fill the next gaps."""

    def __init__(self, copies: int, workers: int) -> None:
        self.per_gap = copies // COPIES_PER_FILLER if workers > 1 else 0  # one may share its core with the learner
        self.due: deque[EpisodeJob] = deque()
        self.kept: deque[EpisodeJob] = deque()
        self.has_generations = False

    def add(self, jobs: list[EpisodeJob]) -> None:
        """Take new jobs. Those that are kept last until the next test at most."""
        for job in jobs:
            purpose = job.batch % PURPOSES
            self.has_generations |= purpose == Purpose.GENERATION
            has_room = self.has_generations and len(self.kept) < MIN_GENERATIONS * self.per_gap
            queue = self.kept if purpose == Purpose.TEST and has_room else self.due
            queue.append(job)

    def fill_gap(self) -> None:
        """Make some of the kept jobs due, unless others are."""
        if not self.due:
            self.due.extend(self.kept.popleft() for _ in range(min(self.per_gap, len(self.kept))))
