"""Whole versions of the weights, on their way from the learning lane to the acting one.

The learner writes a version into a slot that nobody reads, and offers the slot once the device has finished that. The
server copies the newest offer between two of its passes.
"""

from __future__ import annotations

import threading
from collections.abc import Collection
from typing import NamedTuple

import torch
from torch import Tensor

SLOTS = 4  # two that are being written, the offer, and an earlier one that is being copied


class Offer(NamedTuple):
    """The slot of a version."""

    slot: int
    version: int


class Versions:
    """Each slot has the weights, and then the statistics by which observations are normalized."""

    def __init__(self, size: int, device: torch.device, has_checksums: bool) -> None:
        self.slots = torch.zeros(SLOTS, size, dtype=torch.float32, device=device)
        self.checksums = self.slots.new_zeros(SLOTS, dtype=torch.int64) if has_checksums else None
        self.offered = Offer(0, -1)
        self.taken = self.offered
        self.lock = threading.Lock()

    def find_free_slot(self, written: Collection[int]) -> int:
        """Return a slot that is neither read nor being `written`."""
        with self.lock:
            return min(set(range(SLOTS)) - {self.offered.slot, self.taken.slot, *written})

    def write(self, slot: Tensor, weights: Tensor, statistics: Tensor) -> None:
        """Enqueue the copy of a version into the slot of the index `slot [1]`."""
        values = torch.cat([weights, statistics.flatten()])
        self.slots.index_copy_(0, slot, values[None])
        if self.checksums is not None:
            self.checksums.index_copy_(0, slot, _sum_bits(weights)[None])

    def offer(self, slot: int, version: int) -> None:
        """Offer a slot that the device has written."""
        with self.lock:
            self.offered = Offer(slot, version)

    def take_offer(self) -> Offer | None:
        """Return the offer if it is new. Its slot stays as it is until the next one is taken."""
        with self.lock:
            is_new = self.taken is not self.offered
            self.taken = self.offered
            return self.taken if is_new else None

    def is_torn(self, weights: Tensor) -> bool:
        """Tell whether a copy of the version taken last differs from its checksum, if there is one."""
        return self.checksums is not None and bool(_sum_bits(weights) != self.checksums[self.taken.slot])


def _sum_bits(weights: Tensor) -> Tensor:
    return weights.view(torch.int32).sum()
