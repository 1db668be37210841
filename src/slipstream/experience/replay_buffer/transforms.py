"""The interface of transforms between the replay buffer and the loss: HER and demonstrations."""

from __future__ import annotations

from collections.abc import Callable
from dataclasses import dataclass

import numpy as np

from slipstream.rollout import Array, Batch


@dataclass
class Selection:
    """The transitions that were sampled for a batch.

    Attributes:
        cells: their places in the buffer; a transform may change them before they are gathered.
        heads: the rows of each actor that the sampler knows.
        resample: samples the cells at some indices again, with their importance weights.
    """

    cells: Array
    heads: Array
    rng: np.random.Generator
    resample: Callable[[Array], None]


class Transform:
    """The identity transform. A subclass overrides the methods that it needs."""

    def on_insert(self, actor: int, start: int, stop: int) -> None:
        """An actor has written the rows from `start` to `stop`."""

    def select(self, selection: Selection) -> None:
        """Change which transitions are gathered."""

    def apply(self, batch: Batch, selection: Selection) -> Array | None:
        """Change the gathered batch in place; returns the indices of transitions that are no longer the buffer's."""
        return None
