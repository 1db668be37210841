"""Proportional prioritized replay (Schaul et al. 2016, arXiv 1511.05952, algorithm 1).

P(i) = p_i^alpha / sum_k p_k^alpha with p_i = |delta_i| + 1e-6; weights w_i = (N P(i))^-beta, divided by the batch's
largest. New transitions get the largest priority so far; draws are stratified.
"""

from __future__ import annotations

from typing import Any

import numpy as np
from numpy.typing import NDArray

from slipstream.experience.replay_buffer.samplers._sum_tree import SumTree
from slipstream.rollout import Array

Cells = NDArray[np.int64]
MIN_PRIORITY, MAX_PRIORITY = 1e-6, 1e6  # bounds of a priority, so that no transition starves or dominates


class Sampler:
    """Priorities of cells in a sum tree."""

    blind = False

    def __init__(self, cells: int, options: Any) -> None:
        self.alpha = float(options.alpha)
        self.tree = SumTree(cells)
        self.size = 0  # cells that hold a transition
        self.top = 1.0  # the largest weight so far

    def put(self, cells: Cells, valid: NDArray[np.bool_]) -> None:
        """Mark which of these distinct cells hold a new transition."""
        self.size += int(valid.sum()) - int((self.tree.weights(cells) > 0).sum())
        self.tree.set(cells, np.where(valid, self.top, 0.0))

    def sample(
        self, count: int, rng: np.random.Generator, beta: float, batches: int = 1
    ) -> tuple[Cells, NDArray[np.float32]]:
        """`count` cells for each of `batches`, one batch after the other, and their importance weights in the loss."""
        total, places = self.tree.total, np.arange(count * batches)
        if batches > 1:  # one of each stratum for every batch
            places = rng.permuted(places.reshape(count, batches), axis=1).T.reshape(-1)
        cells = self.tree.find((places + rng.random(len(places))) * (total / len(places)))
        probability = self.tree.weights(cells) / total
        weights = ((self.size * probability) ** -beta).reshape(batches, count)
        weights /= weights.max(1, keepdims=True)
        return cells, weights.reshape(-1).astype(np.float32)

    def update(self, cells: Cells, errors: NDArray[np.float32]) -> None:
        """Set priorities from TD errors, ignoring errors that are not finite."""
        good = np.isfinite(errors)
        weights = np.clip(np.abs(errors[good].astype(np.float64)), MIN_PRIORITY, MAX_PRIORITY) ** self.alpha
        self.tree.set(cells[good], weights)
        self.top = max(self.top, float(weights.max(initial=0.0)))

    def save(self) -> dict[str, Array]:
        """Return the state that `restore` takes."""
        return {"weights": self.tree.flat[0], "top": np.array([self.top])}

    def restore(self, arrays: dict[str, Array]) -> None:
        """Restore the state that `save` returned."""
        weights = arrays["weights"]
        self.tree.set(np.arange(len(weights)), weights)
        self.size, self.top = int((weights > 0).sum()), float(arrays["top"][0])
