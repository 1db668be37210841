"""Uniform replay: every transition with the same probability (Mnih et al. 2015)."""

from __future__ import annotations

from typing import Any

import numpy as np
from numpy.typing import NDArray

from slipstream.rollout import Array

Cells = NDArray[np.int64]
SCANS_PER_DRAW = 32  # empty cells that are scanned in the time of one random number


class Sampler:
    """Uniform sampling, with replacement, of the cells that hold a transition."""

    blind = True

    def __init__(self, cells: int, options: Any) -> None:
        self.valid = np.zeros(cells, bool)
        self.size = 0  # cells that hold a transition
        self.filled = 0  # none from here on has been named

    def put(self, cells: Cells, valid: NDArray[np.bool_]) -> None:
        """Mark which of these distinct cells hold a transition."""
        self.size += int(valid.sum()) - int(self.valid[cells].sum())
        self.valid[cells] = valid
        # Count all named cells, also empty ones, so that the result does not depend on when this is called.
        self.filled = max(self.filled, int(cells.max(initial=-1)) + 1)

    def sample(
        self, count: int, rng: np.random.Generator, beta: float, batches: int = 1
    ) -> tuple[Cells, NDArray[np.float32]]:
        """`count` cells for each of `batches`, and their weights in the loss (all 1)."""
        sampled: list[Cells] = []
        missing = count = count * batches
        # Each actor fills its own part of the cells, so at first nearly every random cell would be rejected.
        rejected = count * (self.filled / self.size - 1)
        if rejected > count + self.size + self.filled / SCANS_PER_DRAW:
            held = np.flatnonzero(self.valid[: self.filled])
            return held[rng.integers(0, len(held), count)], np.ones(count, np.float32)
        while missing:
            drawn = rng.integers(0, self.filled, int(1.1 * missing * self.filled / self.size) + 8)
            drawn = drawn[self.valid[drawn]][:missing]
            sampled.append(drawn)
            missing -= len(drawn)
        return np.concatenate(sampled), np.ones(count, np.float32)

    def update(self, cells: Cells, errors: NDArray[np.float32]) -> None:
        """Ignore the TD errors, which uniform sampling does not use."""

    def save(self) -> dict[str, Array]:
        """Return the state that `restore` takes."""
        return {"valid": self.valid, "filled": np.array([self.filled])}

    def restore(self, arrays: dict[str, Array]) -> None:
        """Restore the state that `save` returned."""
        self.valid[:], self.filled = arrays["valid"], int(arrays["filled"][0])
        self.size = int(self.valid.sum())
