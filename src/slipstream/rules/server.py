"""Rule `server`: a parameter server owns the weights, and workers send it gradients, optionally compressed.

A worker continues with one gradient in flight, as in Downpour SGD (Dean et al. 2012), and waits at two. With a `quorum`
it waits for each, as in K-async SGD (Dutta et al. 2018, arXiv 1803.01113), unless `pipeline` allows more. With
`max_staleness=s` it also waits while it is more than s rollouts ahead of the slowest (stale-synchronous parallel, Ho et
al. 2013): `quorum` = workers and s = 0 is `sync`.
"""

from __future__ import annotations

from collections.abc import Callable
from time import perf_counter
from typing import TYPE_CHECKING

import numpy as np

from slipstream.store.contribution import Contribution
from slipstream.store.counters import Counter, Phase
from slipstream.store.layout import Snapshot, Word
from slipstream.store.messages import Ring, attach
from slipstream.store.parameters import Store

if TYPE_CHECKING:
    from slipstream.store.optimizer import SharedOptimizer


class Rule:
    """The worker's side. Reads are whole: weights come from the store, which the server alone writes."""

    served = True
    consistent = True

    def __init__(self, store: Store, optimizer: SharedOptimizer, learning_rate: Callable[[int], float]) -> None:
        self.store, self.options, self.uplink = store, optimizer.options, Ring(store, store.worker or 0)
        self.under_way = self.options.under_way(store.layout.actors)
        row = store.row
        clocks = [r[Counter.CLOCK] for r in store.rows[: store.layout.actors] if r[Counter.ACTIVE]]
        row[Counter.CLOCK] = min(clocks, default=0)  # a joining worker starts at the slowest one's clock
        row[Counter.ACTIVE] = 1

    def pull(self, into: Snapshot) -> int:
        """Copy the newest version into `into`; returns its number."""
        attach(self.store, len(into.weights))
        self.store.row[Counter.BYTES] += into.weights.nbytes
        self.store.row[Counter.BYTES_DOWN] += into.weights.nbytes
        return self.store.read(into)

    def push(self, contribution: Contribution) -> None:
        """Send a gradient; returns when few enough are on the way and this worker is not too far ahead."""
        row, ring = self.store.row, self.uplink
        row[Counter.PHASE] = Phase.WAIT
        begun = perf_counter()
        self._wait(lambda: ring.full)  # what an earlier incarnation sent may still be there
        begun = self.store.spans.add(Counter.T_BLOCKED, begun)
        sent = ring.send(contribution)
        begun = self.store.spans.add(Counter.T_SEND, begun, contribution.version)
        row[Counter.BYTES] += sent
        row[Counter.BYTES_UP] += sent
        row[Counter.STEPS] += contribution.samples
        self._wait(lambda: ring.in_flight >= self.under_way)
        row[Counter.CLOCK] += 1
        bound = self.options.max_staleness
        if bound is not None:
            for other in range(self.store.layout.actors):
                if other != contribution.worker:
                    self.store.bell.ring(other)  # it may have waited for this worker's clock
            self._wait(lambda: row[Counter.CLOCK] - self._slowest() > bound)
        self.store.spans.add(Counter.T_BLOCKED, begun)

    def _wait(self, condition: Callable[[], bool]) -> None:
        row, control = self.store.row, self.store.control
        while condition() and not control[Word.STOP]:
            row[Counter.BEAT] += 1
            self.uplink.wait()

    def _slowest(self) -> float:
        rows = self.store.rows[: self.store.layout.actors]
        return float(np.min(rows[rows[:, Counter.ACTIVE] == 1, Counter.CLOCK]))

    def leave(self) -> None:
        """Stop the other workers from waiting for this one."""
        self.store.row[Counter.ACTIVE] = 0
