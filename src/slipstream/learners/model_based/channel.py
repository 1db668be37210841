"""The actors' ring buffers of steps. A version says how many of each it contains, so no kill loses or repeats one."""

from __future__ import annotations

import numpy as np

from slipstream.config.run import Run
from slipstream.rollout import Array
from slipstream.store.layout import CACHE_LINE
from slipstream.store.parameters import Store


def count_ring_steps(run: Run) -> int:
    """Count the steps by which an actor may be ahead of the learner: its share of a round."""
    return int(-(-run.algo.round_steps // run.worker_count))


class Channel:
    """Each ring has one writer. Steps are numbered from 1, as the messages that a cluster mirrors."""

    def __init__(self, store: Store, transition: np.dtype[np.void]) -> None:
        self.store = store
        self.depth, size = store.layout.rollouts
        actors = store.layout.actors
        stride = 2 * CACHE_LINE + self.depth * size
        self.heads: Array = np.ndarray(actors, np.int64, store.memory, store.rollouts, (stride,))
        first = store.rollouts + 2 * CACHE_LINE
        self.rings: Array = np.ndarray((actors, self.depth), transition, store.memory, first, (stride, size))

    def count_waiting(self) -> Array:
        """Count each actor's steps that no version contains. A node knows only those of its own actors."""
        return np.asarray(np.maximum(0, self.heads - self.store.current.applied))

    def send(self, worker: int, step: Array) -> None:
        """Append a step to a ring that has room."""
        self.rings[worker, (self.heads[worker] + 1) % self.depth] = step[0]
        self.store.fence()
        self.heads[worker] += 1

    def receive(self, counts: Array) -> Array:
        """Copy so many waiting steps of each actor."""
        self.store.fence()
        firsts = self.store.current.applied + 1
        places = [np.arange(first, first + count) % self.depth for first, count in zip(firsts, counts, strict=True)]
        return np.concatenate([ring[rows] for ring, rows in zip(self.rings, places, strict=True)])
