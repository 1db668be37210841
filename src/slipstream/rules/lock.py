"""Rule `lock`: each worker applies its own gradient, holding the lock (A3C)."""

from __future__ import annotations

from collections.abc import Callable
from typing import TYPE_CHECKING

from slipstream.store.contribution import Contribution, count
from slipstream.store.counters import Counter
from slipstream.store.layout import Snapshot
from slipstream.store.parameters import Store
from slipstream.twins import compiled_twin

if TYPE_CHECKING:
    from slipstream.store.optimizer import SharedOptimizer


class Rule:
    """Updates are whole and in order; reads are whole and take no lock."""

    consistent = True

    def __init__(self, store: Store, optimizer: SharedOptimizer, learning_rate: Callable[[int], float]) -> None:
        self.store, self.optimizer, self.learning_rate = store, optimizer, learning_rate

    def pull(self, into: Snapshot) -> int:
        """Copy the newest version into `into`; returns its number."""
        self.store.row[Counter.BYTES] += into.weights.nbytes
        self.store.row[Counter.BYTES_DOWN] += into.weights.nbytes
        return self.store.read(into)

    @compiled_twin("nets/kernels/c/store.h")
    def push(self, contribution: Contribution) -> None:
        """Apply a gradient to the newest version, which may be later than the one it came from."""
        with self.store.update(lazy=True) as slot:
            staleness = slot.version - contribution.version
            self.optimizer.apply(slot, [contribution], self.learning_rate)
            self.store.record_update(slot, [contribution])
            if contribution.rows:
                self.store.save_gradient_sample(contribution.gradient)
        count(self.store.row, contribution, staleness)

    def leave(self) -> None:
        """Do nothing, as no worker waits for this one."""
