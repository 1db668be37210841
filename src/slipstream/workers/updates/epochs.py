"""The minibatches that remain of one batch, in the order of its epochs."""

from __future__ import annotations

import numpy as np

from slipstream.rollout import Array
from slipstream.twins import compiled_twin


class Epochs:
    """A position in the order that an algorithm's `prepare` has drawn. Without `prepare` there is no minibatch."""

    def __init__(self, data: dict[str, Array] | None = None) -> None:
        """`data` is the result of `prepare`."""
        self.data = data or {}
        self.valid_rows: list[int] = []  # of each minibatch
        if data is not None:
            order = data["order"]
            by_column = np.count_nonzero(data["valid"], 0)[order]
            by_column[order < 0] = 0  # padding
            self.valid_rows = by_column.sum(1).tolist()
        self.count = len(self.valid_rows)
        self.left = self.count

    @property
    def position(self) -> int:
        """The number of the next minibatch."""
        return self.count - self.left

    @compiled_twin("workers/updates/bursts.py")
    def advance(self, minibatches: int = 1) -> None:
        """Count minibatches as done."""
        self.left = max(0, self.left - minibatches)

    def stop(self) -> None:
        """Skip the remaining minibatches."""
        self.left = 0
