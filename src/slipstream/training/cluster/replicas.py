"""Rule `gossip` between machines: both stores hold every replica, and exchange their changes.

A replica belongs to its worker's store, and the other has a copy. Averaging changes the copy, and the difference is
sent to the owner, so the sum is conserved and no worker waits for the network. Steps, updates and statistics are added
likewise.
"""

from __future__ import annotations

from collections.abc import Iterable, Iterator
from contextlib import contextmanager
from dataclasses import dataclass, field

import numpy as np

from slipstream.rollout import Array
from slipstream.store.layout import Header, Slot, Word
from slipstream.store.parameters import Store
from slipstream.store.running_stats import merge_each, subtract_each


@dataclass
class Changes:
    """The changes that one store sends to the other.

    Attributes:
        versions: updates made since the last time.
        steps: environment steps in them.
        moments: statistics of these.
        weights: the replicas of the sender's workers.
        added: by averages, to the weights of workers at the other.
        state: their optimizer states, if a checkpoint or another machine needs them.
        target: version at which the target network last changed, and its weights, if it has.
    """

    versions: int
    steps: int
    moments: Array
    weights: dict[int, Array] = field(default_factory=dict)
    added: dict[int, Array] = field(default_factory=dict)
    state: dict[int, dict[str, Array]] = field(default_factory=dict)
    target: tuple[int, Array] | None = None

    @property
    def nbytes(self) -> int:
        """The size in bytes."""
        arrays = [*self.weights.values(), *self.added.values(), *(a for s in self.state.values() for a in s.values())]
        return sum(a.nbytes for a in arrays) + (0 if self.target is None else self.target[1].nbytes)


class Replicas:
    """One end of the exchange of replicas between two stores."""

    def __init__(self, store: Store, moment_sizes: Iterable[int], away: Iterable[int]) -> None:
        """`away` are the workers at the other end."""
        self.store, self.sizes, self.away = store, tuple(moment_sizes), set(away)
        self.first = self._begin()
        """The slot that both ends begin with."""

    def _begin(self) -> Array:
        with self._lock_current_slot() as slot:
            self.tick, self.header, self.moments = self.store.tick, slot.header.copy(), slot.moments.copy()
            self.known = [slot.replica(w).copy() for w in range(self.store.layout.replicas)]  # as the other end has it
            first: Array = slot.bytes.copy()
            return first

    @contextmanager
    def _lock_current_slot(self) -> Iterator[Slot]:
        """Hold the store's lock, and yield the current slot."""
        self.store.lock.acquire()
        try:
            yield self.store.current
        finally:
            self.store.lock.release()

    def lend(self, worker: int) -> Changes | None:
        """Return the state of a worker that starts at the other end, or None if that end has it already."""
        if worker in self.away:
            return None
        self.away.add(worker)
        with self._lock_current_slot() as slot:
            self.known[worker] = slot.replica(worker).copy()
            return Changes(
                0,
                0,
                np.zeros_like(self.moments),
                {worker: self.known[worker]},
                state={worker: _copy_worker_state(slot, worker)},
            )

    def adopt(self, worker: int, provided: Changes | None) -> None:
        """Install the replica of a worker that starts at this end."""
        if provided is not None:
            self.take(provided)
            self.away.discard(worker)

    def collect_news(self, whole: bool = False) -> Changes | None:
        """Collect the changes since the last call; `whole` includes the optimizers' state."""
        with self._lock_current_slot() as slot:
            if self.store.tick == self.tick and not whole:
                return None
            header, target = slot.header.copy(), None
            if "target" in slot.optimizer and header[Header.TARGET] > self.header[Header.TARGET]:
                target = int(header[Header.TARGET]), slot.optimizer["target"].copy()
            changes = Changes(
                int(header[Header.VERSION] - self.header[Header.VERSION]),
                int(header[Header.STEPS] - self.header[Header.STEPS]),
                subtract_each(slot.moments, self.moments, self.sizes),
                target=target,
            )
            self.tick, self.header, self.moments = self.store.tick, header, slot.moments.copy()
            for worker, before in enumerate(self.known):
                now = slot.replica(worker)
                if not np.array_equal(now, before):
                    self.known[worker] = now.copy()
                    if worker in self.away:
                        changes.added[worker] = now - before
                    else:
                        changes.weights[worker] = self.known[worker]
                if whole and worker not in self.away:
                    changes.state[worker] = _copy_worker_state(slot, worker)
            return changes

    def take(self, news: Changes) -> None:
        """Write the other end's changes into the next slot."""
        with self.store.update() as slot:
            for counts in (slot.header, self.header):
                counts[Header.VERSION] += news.versions
                counts[Header.STEPS] += news.steps
            for moments in (slot.moments, self.moments):
                merge_each(moments, news.moments, self.sizes)
            for worker, values in news.weights.items():
                copy = slot.replica(worker)
                copy[:] = values + (copy - self.known[worker])  # with averages that the other end has not heard of
                self.known[worker] = values
            for worker, more in news.added.items():
                slot.replica(worker)[:] += more
            for worker, state in news.state.items():
                for name, values in state.items():
                    _view_worker_state(slot, name, worker)[:] = values
            if news.target is not None and news.target[0] > slot.header[Header.TARGET]:
                slot.header[Header.TARGET] = self.header[Header.TARGET] = news.target[0]
                slot.optimizer["target"][:] = news.target[1]
            np.mean(slot.optimizer["replicas"].reshape(len(self.known), -1), 0, out=slot.weights)
            if slot.header[Header.TICK] == self.tick + 1:  # nothing else has happened that is to be told
                self.tick += 1


def put(store: Store, first: Array) -> None:
    """Initialize a new store from a slot of another one."""
    slot = store.slots[int(first[:8].view(np.int64)[0]) % len(store.slots)]
    slot.bytes[:] = first
    store.control[Word.TICK] = slot.header[Header.TICK]


def _view_worker_state(slot: Slot, name: str, worker: int) -> Array:
    """View one worker's part of an array of optimizer state."""
    count = len(slot.optimizer["replicas"]) // len(slot.weights)
    own: Array = slot.optimizer[name].reshape(count, -1)[worker]
    return own


def _copy_worker_state(slot: Slot, worker: int) -> dict[str, Array]:
    return {
        name: _view_worker_state(slot, name, worker).copy()
        for name in slot.optimizer
        if name not in ("replicas", "target")
    }
