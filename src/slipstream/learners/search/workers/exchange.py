"""Jobs on their way to the workers, and results on their way back. A Ray cluster mirrors both as they are.

The board is part of the published version, and lists all jobs that are still open. A worker that has been restarted
leaves those of its predecessor to the learner. Results go through the ring buffer that other runs have for rollouts.
"""

from __future__ import annotations

from collections.abc import Iterable, Iterator
from dataclasses import dataclass

import numpy as np

from slipstream.learners.search.batches import BatchEpisode
from slipstream.learners.search.parts import JOB_FIELDS, MESSAGE_EPISODES, BoardShape
from slipstream.rollout import Array
from slipstream.store.layout import CACHE_LINE, Slot
from slipstream.store.messages import Tally
from slipstream.store.parameters import Store


@dataclass(frozen=True)
class EpisodeJob:
    """An episode to play: `BatchEpisode.batch` and `BatchEpisode.index`, its seed, and the small policy's weights."""

    batch: int
    index: int
    seed: int
    weights: Array


class JobBoard:
    """Views of a slot's board. A job is a serial number, batch, index, seed, row of weights and incarnation."""

    def __init__(self, slot: Slot, shape: BoardShape) -> None:
        size = shape.workers * shape.jobs * JOB_FIELDS
        self.jobs = slot.sums[:size].reshape(shape.workers, shape.jobs, JOB_FIELDS)
        self.weights = slot.sums[size:].view(np.float32).reshape(shape.policies, shape.weights)

    def post(self, worker: int, jobs: Iterable[tuple[int, ...]]) -> None:
        """Replace a worker's jobs."""
        self.jobs[worker] = 0
        if fields := list(jobs):
            self.jobs[worker, : len(fields)] = fields


class JobReader:
    """Reads the jobs that one worker has not seen yet."""

    def __init__(self, store: Store, shape: BoardShape, worker: int, incarnation: int) -> None:
        self.store = store
        self.worker = worker
        self.incarnation = incarnation
        self.boards = [JobBoard(slot, shape) for slot in store.slots]
        self.tick = -1
        self.serial = 0.0

    def read_new(self) -> list[EpisodeJob]:
        """Copy them from the newest version, again if the learner has come round to it meanwhile."""
        store = self.store
        while (tick := store.tick) != self.tick:
            board = self.boards[tick % len(self.boards)]
            store.fence()
            fields = board.jobs[self.worker].copy()
            fields = fields[(fields[:, 0] > self.serial) & (fields[:, 5] == self.incarnation)].astype(np.int64)
            weights = board.weights.take(fields[:, 4], 0, mode="clip")
            store.fence()
            if store.tick - tick < len(self.boards) - 1:
                self.tick = tick
                self.serial = fields[:, 0].max(initial=self.serial)
                return [
                    EpisodeJob(own[1], own[2], own[3], row) for own, row in zip(fields.tolist(), weights, strict=True)
                ]
        return []


class ResultRing:
    """One worker's results; either end may be opened again at any time."""

    def __init__(self, store: Store, shape: BoardShape, worker: int) -> None:
        depth, size = store.layout.rollouts
        origin = store.rollouts + worker * (2 * CACHE_LINE + depth * size)
        self.tally = Tally(store, worker, origin, depth)
        self.messages = np.frombuffer(store.memory, np.float64, depth * size // 8, origin + 2 * CACHE_LINE)
        self.messages = self.messages.reshape(depth, -1)[:, : shape.message_size]
        self.fields = shape.result_fields
        self.moments = slice(1 + MESSAGE_EPISODES * self.fields, None)
        self.inputs = shape.inputs

    def send(self, episodes: list[BatchEpisode]) -> None:
        """Send results, of which only the last may have moments. The ring is not full."""
        message = self.messages[self.tally.next % self.tally.depth]
        fields = [(each.batch, each.index, each.total, each.length, each.is_cut, *each.metrics) for each in episodes]
        message[1 : 1 + len(fields) * self.fields] = np.ravel(fields)
        message[0] = len(fields)
        if episodes[-1].moments is not None:
            numbers = episodes[-1].moments.ravel()
            message[self.moments][: len(numbers)] = numbers
            message[self.moments][len(numbers) :] = np.nan
            message[0] = -len(fields)
        self.tally.publish(self.tally.next)

    def receive(self) -> Iterator[BatchEpisode]:
        """Take the results that have arrived."""
        while self.tally.has_arrived(taken := int(self.tally.tail[0])):
            message = self.messages[(taken + 1) % self.tally.depth].copy()
            self.tally.acknowledge(taken + 1)
            count = abs(int(message[0]))
            rows = message[1 : 1 + count * self.fields].reshape(count, self.fields).tolist()
            for i, (batch, index, total, length, is_cut, *metrics) in enumerate(rows, 1):
                moments = None
                if message[0] < 0 and i == count:
                    moments = message[self.moments].reshape(-1, self.inputs)
                yield BatchEpisode(int(batch), int(index), total, int(length), bool(is_cut), moments, tuple(metrics))
