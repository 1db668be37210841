"""The moments of a small policy's inputs over one episode."""

from __future__ import annotations

import numpy as np

from slipstream.learners.search.evolution.space import count_moment_rows
from slipstream.nets.small.blocks import Blocks
from slipstream.rollout import Array


class Measurement:
    """Sums of the inputs, without a table's padding. With `rng`, the episode's actions are random."""

    def __init__(self, blocks: Blocks) -> None:
        self.blocks = blocks
        self.counts = np.zeros(blocks.inputs)
        self.sums = np.zeros((count_moment_rows(blocks.inputs), blocks.inputs))
        self.rng: np.random.Generator | None = None

    def add(self, inputs: list[Array]) -> None:
        """Add one step's inputs `[rows, inputs]` of each block."""
        first = 0
        for block, rows in zip(self.blocks.each, inputs, strict=True):
            own = slice(first, first + block.inputs)
            first = own.stop
            z = rows.astype(np.float64)
            if block.table is not None:
                z = z[z[:, block.table.columns] > 0]
            self.counts[own] += len(z)
            self.sums[0, own] += z.sum(0)
            self.sums[1, own] += np.square(z).sum(0)
            if len(self.sums) > 2:
                self.sums[2:][own, own] += z.T @ z

    def get_moments(self) -> Array:
        """Return `Episode.moments`. Covariances between two blocks mean nothing."""
        moments = self.sums / np.maximum(self.counts, 1)
        moments[1] = np.maximum(moments[1] - moments[0] ** 2, 0)
        if len(moments) > 2:
            moments[2:] -= np.outer(moments[0], moments[0])
        return moments
