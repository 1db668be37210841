"""Hands the episodes of open batches to the workers that have room for them.

Any open episode of a worker that dies may have crashed or hung its simulator. So each is played again alone, and one
whose worker dies then has failed, like one that raises.
"""

from __future__ import annotations

import heapq
import math
from collections import Counter, deque
from dataclasses import dataclass, field

import numpy as np

from slipstream.learners.search.batches import BatchEpisode, EpisodeBatch, Purpose, Results
from slipstream.learners.search.parts import RESULT_FIELDS, BoardShape
from slipstream.learners.search.workers.exchange import JobBoard
from slipstream.rollout import Array

SLOW_FRACTION = 0.25  # of the median speed; a slower worker gets no episode that a generation waits for
SERIALS_PER_TICK = 2**20  # so that a restarted learner goes on with higher numbers
MAX_FATAL_EPISODES = 2  # of a seed or of a candidate, after which its others fail without being played


@dataclass
class OpenBatch:
    """A batch with its results so far, its episodes that no worker has, and its first row of weights on the board.

    Attributes:
        suspects: the episodes that were open when a worker died.
        fatal: by policy, the episodes that have each killed a worker.
    """

    results: Results
    unassigned: deque[int]
    first_row: int
    suspects: set[int] = field(default_factory=set)
    fatal: Counter[int] = field(default_factory=Counter)


class Dispatcher:
    """The open batches, and who plays their episodes.

    Attributes:
        given: each worker's open jobs as the board lists them, by batch and index.
        incarnations: of the workers, for which these jobs are.
        fatal: by seed, the episodes that have each killed a worker.
        failed: episodes that no worker will report, for `accept`.
    """

    def __init__(self, shape: BoardShape, tick: int) -> None:
        self.shape = shape
        self.batches: dict[int, OpenBatch] = {}
        self.given: list[dict[tuple[int, int], tuple[int, ...]]] = [{} for _ in range(shape.workers)]
        self.incarnations = [0] * shape.workers
        self.fatal: Counter[int] = Counter()
        self.failed: deque[BatchEpisode] = deque()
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

    def accept(self, episode: BatchEpisode, worker: int | None = None) -> Results | None:
        """Take a result, and return its batch if that is now complete. One that is known already changes nothing."""
        if worker is not None:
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
        """Take back the jobs of a worker that has died, so that others play them, unless they have killed it."""
        was_alone = self._plays_alone(worker)
        for identity, index in list(self.given[worker]):
            if (each := self.batches.get(identity)) is None:
                continue
            if each.results.batch.purpose == Purpose.AUDIT:
                self.close(identity)
            elif was_alone:
                self._blame(each, index)
            else:
                each.suspects.add(index)
                each.unassigned.append(index)
        self.given[worker].clear()

    def _plays_alone(self, worker: int) -> bool:
        identity, index = next(iter(self.given[worker]), (-1, 0))
        return identity in self.batches and index in self.batches[identity].suspects

    def _blame(self, each: OpenBatch, index: int) -> None:
        self._fail(each, index)
        if self.shape.wave == 1:  # nobody knows which episode of a wave it was
            policy, seed = _locate(each.results.batch, index)
            each.fatal[policy] += 1
            self.fatal[seed] += 1

    def _fail(self, each: OpenBatch, index: int) -> None:
        metrics = (math.nan,) * (self.shape.result_fields - RESULT_FIELDS)
        self.failed.append(BatchEpisode(each.results.batch.identity, index, math.nan, 1, metrics=metrics))

    def _fail_hopeless_episodes(self, each: OpenBatch) -> None:
        """Each would cost a restart, and a hang its whole limit."""
        batch = each.results.batch
        for index in list(each.unassigned):
            policy, seed = _locate(batch, index)
            of_candidate = each.fatal[policy] if batch.purpose == Purpose.GENERATION else 0
            if max(self.fatal[seed], of_candidate) >= MAX_FATAL_EPISODES:
                each.unassigned.remove(index)
                self._fail(each, index)

    def assign(self, speeds: Array) -> bool:
        """Hand out episodes by the workers' speeds, of which an absent one has 0. Tell whether there were any."""
        if self.fatal:
            for each in self.batches.values():
                self._fail_hopeless_episodes(each)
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
            if self._has_room(worker, batch.unassigned[0] in batch.suspects):
                number = batch.unassigned[0] // wave
                while batch.unassigned and batch.unassigned[0] // wave == number:
                    self._give(batch, worker)
                heapq.heappush(ends, (end + wave / speeds[worker], worker))

    def _has_room(self, worker: int, is_suspect: bool) -> bool:
        if is_suspect or self._plays_alone(worker):
            return not self.given[worker]
        return len(self.given[worker]) + self.shape.wave <= self.shape.jobs

    def _give(self, each: OpenBatch, worker: int) -> None:
        batch = each.results.batch
        index = each.unassigned.popleft()
        policy, seed = _locate(batch, index)
        self.serial += 1
        fields = self.serial, batch.identity, index, seed, each.first_row + policy, self.incarnations[worker]
        self.given[worker][batch.identity, index] = fields

    def write(self, board: JobBoard) -> None:
        """Write the open jobs and their weights."""
        for each in self.batches.values():
            weights = each.results.batch.weights
            board.weights[each.first_row : each.first_row + len(weights)] = weights
        for worker, jobs in enumerate(self.given):
            board.post(worker, jobs.values())


def _locate(batch: EpisodeBatch, index: int) -> tuple[int, int]:
    """Return the policy and the seed of an episode."""
    policy, place = divmod(index, len(batch.seeds))
    return policy, int(batch.seeds[place])
