"""Hands the episodes of open batches to the workers that have room for them."""

from __future__ import annotations

import heapq
from collections import deque
from dataclasses import dataclass

import numpy as np

from slipstream.learners.search.batches import BatchEpisode, EpisodeBatch, Purpose, Results
from slipstream.learners.search.parts import BoardShape
from slipstream.learners.search.workers.exchange import JobBoard
from slipstream.rollout import Array

SLOW_FRACTION = 0.25  # of the median speed; a slower worker gets no episode that a generation waits for
SERIALS_PER_TICK = 2**20  # so that a restarted learner goes on with higher numbers


@dataclass
class OpenBatch:
    """A batch with its results so far, its episodes that no worker has, and its first row of weights on the board."""

    results: Results
    unassigned: deque[int]
    first_row: int


class Dispatcher:
    """`given` has each worker's open jobs as the board lists them, by batch and index."""

    def __init__(self, shape: BoardShape, tick: int) -> None:
        self.shape = shape
        self.batches: dict[int, OpenBatch] = {}
        self.given: list[dict[tuple[int, int], tuple[int, ...]]] = [{} for _ in range(shape.workers)]
        self.serial = (tick + 1) * SERIALS_PER_TICK

    def open_batch(self, batch: EpisodeBatch, first_row: int) -> None:
        """Add a batch, unless it is open."""
        if batch.identity not in self.batches:
            self.batches[batch.identity] = OpenBatch(Results(batch), deque(range(batch.episodes)), first_row)

    def give_audit(self, audit: EpisodeBatch, worker: int) -> None:
        """Give a whole batch to an idle worker."""
        self.open_batch(audit, self.shape.main_policies + 2 + worker)
        while self.batches[audit.identity].unassigned:
            self._give(self.batches[audit.identity], worker)

    def accept(self, episode: BatchEpisode, worker: int) -> Results | None:
        """Take a result, and return its batch if that is now complete. One that is known already changes nothing."""
        self.given[worker].pop((episode.batch, episode.index), None)
        if episode.batch not in self.batches:
            return None
        results = self.batches[episode.batch].results
        results.episodes.setdefault(episode.index, episode)
        if not results.is_complete:
            return None
        self.close(episode.batch)
        return results

    def close(self, identity: int) -> None:
        """Forget a batch and its jobs."""
        del self.batches[identity]
        for jobs in self.given:
            for key in [key for key in jobs if key[0] == identity]:
                del jobs[key]

    def close_audits(self) -> None:
        """Forget the audits, whose incumbent has been replaced."""
        for identity, each in list(self.batches.items()):
            if each.results.batch.purpose == Purpose.AUDIT:
                self.close(identity)

    def recall(self, worker: int) -> None:
        """Take back the jobs of a worker that has died, so that others play them."""
        for identity, index in list(self.given[worker]):
            if identity in self.batches and self.batches[identity].results.batch.purpose == Purpose.AUDIT:
                self.close(identity)
            elif identity in self.batches:
                self.batches[identity].unassigned.append(index)
        self.given[worker].clear()

    def assign(self, speeds: Array) -> bool:
        """Hand out episodes by the workers' speeds, of which an absent one has 0. Tell whether there were any."""
        present = np.flatnonzero(speeds).tolist()
        waiting = [each for each in self.batches.values() if each.unassigned]
        if not (present and waiting):
            return False
        serial = self.serial
        fast = np.flatnonzero(speeds >= SLOW_FRACTION * np.median(speeds[present])).tolist()
        for each in sorted(waiting, key=lambda each: each.results.batch.purpose):
            workers = present if each.results.batch.purpose == Purpose.TEST else fast
            self._share_batch(each, {worker: float(speeds[worker]) for worker in workers})
        return self.serial > serial

    def _share_batch(self, batch: OpenBatch, speeds: dict[int, float]) -> None:
        """Give each episode, or each whole wave, to the worker that would finish it first."""
        wave = self.shape.wave
        ends = [((len(self.given[worker]) + 1) / speed, worker) for worker, speed in speeds.items()]
        heapq.heapify(ends)
        while batch.unassigned and ends:
            end, worker = heapq.heappop(ends)
            if len(self.given[worker]) + wave <= self.shape.jobs:
                number = batch.unassigned[0] // wave
                while batch.unassigned and batch.unassigned[0] // wave == number:
                    self._give(batch, worker)
                heapq.heappush(ends, (end + wave / speeds[worker], worker))

    def _give(self, each: OpenBatch, worker: int) -> None:
        batch = each.results.batch
        index = each.unassigned.popleft()
        policy, seed = divmod(index, len(batch.seeds))
        self.serial += 1
        fields = self.serial, batch.identity, index, int(batch.seeds[seed]), each.first_row + policy
        self.given[worker][batch.identity, index] = fields

    def write(self, board: JobBoard) -> None:
        """Write the open jobs and their weights."""
        for each in self.batches.values():
            weights = each.results.batch.weights
            board.weights[each.first_row : each.first_row + len(weights)] = weights
        for worker, jobs in enumerate(self.given):
            board.post(worker, jobs.values())
