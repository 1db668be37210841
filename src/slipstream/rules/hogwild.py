"""Rule `hogwild`: each worker steps the one slot in place, with no lock (Niu et al. 2011, arXiv 1106.5730).

By design a pull may mix versions, updates of one element may be lost, and increments of Adam's shared step
count too. What happens is measured: pulls during which another worker was writing are counted.
Normalizer moments alone are merged under the lock: a torn mean is not a gradient.
"""

from __future__ import annotations

from collections.abc import Callable
from time import perf_counter
from typing import TYPE_CHECKING

from slipstream.store import step_size
from slipstream.store.contribution import Contribution, count
from slipstream.store.counters import Counter, Phase
from slipstream.store.layout import Header, Snapshot
from slipstream.store.parameters import Store
from slipstream.store.running_stats import merge_each

if TYPE_CHECKING:
    from slipstream.store.optimizer import SharedOptimizer


class Rule:
    """Updates the weights in place without a lock; `version` counts the pushes of all workers."""

    in_place = True
    consistent = False

    def __init__(self, store: Store, optimizer: SharedOptimizer, learning_rate: Callable[[int], float]) -> None:
        self.store, self.optimizer, self.learning_rate = store, optimizer, learning_rate
        # a worker killed while writing left its own count open
        store.row[Counter.WRITES_DONE] = store.row[Counter.WRITES_BEGUN]

    def _writes(self) -> tuple[float, float]:
        rows = self.store.rows
        return float(rows[:, Counter.WRITES_BEGUN].sum()), float(rows[:, Counter.WRITES_DONE].sum())

    def pull(self, into: Snapshot) -> int:
        """Copy the weights as they are; counts the pull if another worker was writing."""
        store, slot = self.store, self.store.slots[0]
        version, steps = store.progress()
        begun, done = self._writes()
        into.weights[:] = slot.weights
        if into.target is not None:
            into.target[:] = slot.optimizer["target"]
        into.moments[:] = slot.moments
        into.header[:3] = version, version, steps
        into.header[Header.TARGET] = slot.header[Header.TARGET]
        store.row[Counter.READS] += 1
        store.row[Counter.BYTES] += into.weights.nbytes
        store.row[Counter.BYTES_DOWN] += into.weights.nbytes
        if begun != done or self._writes()[0] != begun:
            store.row[Counter.READS_OVERLAPPED] += 1
        return version

    def push(self, contribution: Contribution) -> None:
        """Step the weights where they are."""
        store, slot, row = self.store, self.store.slots[0], self.store.row
        version, steps = store.progress()
        if contribution.finite:
            row[Counter.PHASE] = Phase.APPLY
            begun, staleness = perf_counter(), version - contribution.version
            row[Counter.WRITES_BEGUN] += 1
            if contribution.rows:
                rate, by_kl = self.learning_rate(steps), self.optimizer.by_kl
                if by_kl is not None:
                    rate *= (factor := by_kl.factor(slot))
                    if len(contribution.sums):
                        slot.optimizer[step_size.STATE][0] = by_kl.after(factor, [contribution])
                self.optimizer.step_in_place(slot, contribution, rate, staleness)
                self.optimizer.target(slot, version + 1)
            row[Counter.WRITES_DONE] += 1
            store.spans.add(Counter.T_APPLY, begun, version + 1, staleness)
            row[Counter.BYTES] += 2 * slot.bytes.nbytes
            self._merge(contribution)
        store.save_gradient_sample(contribution.gradient)
        count(row, contribution, version - contribution.version)

    def _merge(self, contribution: Contribution) -> None:
        if not contribution.moments.size:
            return
        self.store.lock.acquire()
        try:
            merge_each(self.store.slots[0].moments, contribution.moments, self.optimizer.moment_sizes)
        finally:
            self.store.lock.release()

    def leave(self) -> None:
        """Do nothing, as no worker waits for this one."""
