"""Rule `sync`: all workers meet; the mean of their gradients, weighted by samples, is applied once (A2C).

Whoever completes the round applies it. A worker that leaves or dies is not waited for, and one that
joins takes part from the round it has pulled.
"""

from __future__ import annotations

from collections.abc import Callable
from time import perf_counter
from typing import TYPE_CHECKING

from slipstream.store.contribution import Contribution, count
from slipstream.store.counters import Counter, Phase
from slipstream.store.layout import MESSAGE_HEAD, Snapshot, Word, as_memoryview
from slipstream.store.parameters import Store
from slipstream.store.wakeup import Spinner
from slipstream.twins import compiled_twin

if TYPE_CHECKING:
    from slipstream.store.optimizer import SharedOptimizer


class Rule:
    """Makes one update per round, so staleness is 0."""

    meets = True
    consistent = True

    def __init__(self, store: Store, optimizer: SharedOptimizer, learning_rate: Callable[[int], float]) -> None:
        self.store, self.optimizer, self.learning_rate, self.bell = store, optimizer, learning_rate, store.bell
        self.places = [store.offer(worker) for worker in range(store.layout.workers)]
        self.active, self.offered = (as_memoryview(store.rows[:, c]) for c in (Counter.ACTIVE, Counter.OFFERED))
        self.spinner, self.to_sums = Spinner(), MESSAGE_HEAD + 8 * store.layout.moments
        store.lock.acquire()  # a round is either over before this worker joins, or waits for it
        store.row[Counter.OFFERED] = 0
        store.row[Counter.ACTIVE] = 1
        store.lock.release()

    def pull(self, into: Snapshot) -> int:
        """Copy the newest version into `into`; returns its number."""
        self.store.row[Counter.BYTES] += into.weights.nbytes
        self.store.row[Counter.BYTES_DOWN] += into.weights.nbytes
        return self.store.read(into)

    @compiled_twin("nets/kernels/c/store.h")
    def push(self, contribution: Contribution) -> None:
        """Offer a gradient to the round and wait until that is applied."""
        store, row = self.store, self.store.row
        mine = store.worker or 0
        c = contribution
        if c.rows:
            store.gradients[mine] = c.gradient
        at, moments = self.places[mine]
        c.pack(store.memory, at, at + self.to_sums)
        if len(c.moments):
            moments[:] = c.moments
        store.fence()
        row[Counter.OFFERED] = c.tick + 1
        self.finish(c.tick)
        row[Counter.BYTES] += c.gradient.nbytes
        count(row, c, 0)

    def finish(self, tick: int) -> None:
        """Wait until the round of `tick`, to which this worker has offered a gradient, is applied."""
        store, row = self.store, self.store.row
        row[Counter.PHASE] = Phase.WAIT
        begun = perf_counter()
        if not self._complete(tick):
            self.spinner.until(lambda: store.tick != tick)
        while store.tick == tick:
            if self._complete(tick):
                begun = self._apply(tick, begun)
            else:
                row[Counter.BEAT] += 1
                self.bell.wait()
        store.spans.add(Counter.T_BLOCKED, begun)

    def _complete(self, tick: int) -> bool:
        return all(offered == tick + 1 for active, offered in zip(self.active, self.offered, strict=True) if active)

    def _apply(self, tick: int, waiting: float) -> float:
        """Apply the round, unless another worker has meanwhile or somebody joined; returns since when it waits."""
        store = self.store
        store.lock.acquire()
        try:
            if store.tick != tick or not self._complete(tick):
                return waiting
            store.fence()  # the offers are read after their flags
            store.control[Word.HOLDER] = (store.worker or 0) + 1
            store.row[Counter.PHASE] = Phase.APPLY
            begun = store.spans.add(Counter.T_BLOCKED, waiting)
            offered = [
                Contribution.unpack(store.memory, at, store.gradients[w], moments, sums_at=at + self.to_sums)
                for w, (at, moments) in enumerate(self.places)
                if self.active[w]
            ]
            with store.transaction(lazy=True) as slot:
                self.optimizer.apply(slot, offered, self.learning_rate)
                store.record_update(slot, offered)
                if offered[0].rows:
                    store.save_gradient_sample(offered[0].gradient)
            done = store.spans.add(Counter.T_APPLY, begun, slot.version)
        finally:
            store.control[Word.HOLDER] = 0
            store.lock.release()
        for c in offered:
            if c.worker != store.worker:
                self.bell.ring(c.worker)
        return done

    def leave(self) -> None:
        """Stop the following rounds from waiting for this worker."""
        self.store.lock.acquire()
        self.store.row[Counter.ACTIVE] = 0
        self.store.lock.release()
