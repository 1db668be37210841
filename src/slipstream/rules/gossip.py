"""Rule `gossip`: each worker keeps its own weights, and periodically averages them with a neighbour's.

AD-PSGD (Lian et al. 2018, arXiv 1710.06952) and gossip-based actor-learners (Assran et al. 2019, arXiv 1906.04585). No
worker waits, and no gradient is stale. The mean of all replicas is evaluated and saved. `SharedOptimizer.apply` does
the averaging.
"""

from __future__ import annotations

from collections.abc import Callable
from typing import TYPE_CHECKING

import numpy as np

from slipstream.rules import lock
from slipstream.store.contribution import Contribution, count
from slipstream.store.named_numbers import NamedNumbers
from slipstream.store.parameters import Store

if TYPE_CHECKING:
    from slipstream.store.optimizer import SharedOptimizer

DISAGREEMENT_INTERVAL = 20  # pushes between measurements of the disagreement


class Rule(lock.Rule):
    """As `lock`, on this worker's own replica."""

    replicated = True

    def __init__(self, store: Store, optimizer: SharedOptimizer, learning_rate: Callable[[int], float]) -> None:
        super().__init__(store, optimizer, learning_rate)
        self.numbers, self.pushes = NamedNumbers(store), 0

    def push(self, contribution: Contribution) -> None:
        """Apply a gradient to this worker's own weights, after an average with a neighbour's if that is due."""
        with self.store.update() as slot:
            self.optimizer.apply(slot, [contribution], self.learning_rate)
            self.store.record_update(slot, [contribution])
            self.store.save_gradient_sample(contribution.gradient)
            apart = None
            if self.pushes % DISAGREEMENT_INTERVAL == 0:
                own = slot.replica(contribution.worker)
                apart = float(np.linalg.norm(own - slot.weights)) / max(float(np.linalg.norm(slot.weights)), 1e-8)
        self.pushes += 1
        if apart is not None:  # outside of the lock, which a new name needs
            self.numbers.add("disagreement", apart)
        count(self.store.row, contribution, 0)
