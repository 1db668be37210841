"""A batched sum tree: samples leaves with probability proportional to their weights.

Every node has 16 children, and whatever is done at a level is done for a whole batch. Sums are recomputed from their
children, never changed by differences: they do not drift.
"""

from __future__ import annotations

from typing import Any

import numpy as np
from numpy.typing import NDArray

FAN_OUT = 16
MAX_FLAT_NODES = 4096  # nodes of a level that are searched as one


class SumTree:
    """Weights of `leaves` numbered leaves, all 0 at first."""

    def __init__(self, leaves: int) -> None:
        sizes = [max(1, leaves)]
        while sizes[-1] > 1:
            sizes.append(-(-sizes[-1] // FAN_OUT))
        # each level is padded to whole families, whose absent members weigh 0
        self.levels = [np.zeros((-(-n // FAN_OUT), FAN_OUT)) for n in sizes]
        self.flat = [level.reshape(-1) for level in self.levels]
        self.top = next(i for i, n in enumerate(sizes) if n <= MAX_FLAT_NODES)  # where the search begins

    @property
    def total(self) -> float:
        """Sum of all weights."""
        return float(self.flat[-1][0])

    def weights(self, leaves: NDArray[np.int64]) -> NDArray[np.float64]:
        """Weights of some leaves."""
        return np.asarray(self.flat[0][leaves])

    def set(self, leaves: NDArray[np.int64], weights: Any) -> None:
        """Set the weights of leaves (finite, not negative). For a repeated leaf, the last weight counts."""
        self.flat[0][leaves] = weights
        at = leaves
        for below, above in zip(self.levels[:-1], self.flat[1:], strict=True):
            at = at // FAN_OUT
            if 4 * len(at) > len(below):  # all of a small level at once
                below.sum(1, out=above[: len(below)])
            else:
                above[at] = below[at].sum(1)

    def find(self, at: NDArray[np.float64]) -> NDArray[np.int64]:
        """The leaf at each position of the cumulative weights.

        Positions are in [0, total). A leaf of weight 0 is never returned, whatever the rounding.
        """
        ends = self.flat[self.top].cumsum()
        rest = np.minimum(at, np.nextafter(ends[-1], 0))
        node = ends.searchsorted(rest, "right")
        rest -= np.where(node > 0, ends[node - 1], 0)
        first = FAN_OUT * np.arange(len(rest))
        for level in reversed(self.levels[: self.top]):
            ends = level[node].cumsum(1)
            np.minimum(rest, np.nextafter(ends[:, -1], 0), out=rest)
            child = (ends <= rest[:, None]).argmin(1)
            rest -= np.where(child > 0, ends.reshape(-1)[first + child - 1], 0)
            node = node * FAN_OUT + child
        return np.asarray(node, np.int64)
