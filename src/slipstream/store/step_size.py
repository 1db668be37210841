"""The learning rate by KL divergence, as in Rudin et al. 2022 (arXiv 2109.11978), with a proportional controller."""

from __future__ import annotations

import math
from collections.abc import Sequence
from dataclasses import dataclass

from slipstream.store.contribution import Contribution
from slipstream.store.layout import Slot

STATE = "rate_factor"  # its name in the optimizer's state; 0 stands for the initial factor, 1
MIN_FACTOR = 0.01
MIN_CHANGE, MAX_CHANGE = 0.5, 1.5  # the largest changes after one batch


@dataclass(frozen=True)
class StepSize:
    """A factor in [0.01, 1] of the scheduled learning rate; after each batch it is multiplied by sqrt(desired / KL)."""

    desired: float
    actor_start: int = 0  # the step at which a frozen actor begins to move, with the least factor

    def factor(self, slot: Slot) -> float:
        """Return the learning-rate factor for a slot's next update."""
        return float((slot.source or slot).optimizer[STATE][0]) or 1.0

    def continue_rate(self, slot: Slot, last_rate: float, next_rate: float) -> float:
        """Return the factor that keeps the learning rate from jumping when a longer schedule raises it.

        The factor has risen to 1 as the old schedule ended. One batch at the new rate can destroy a precise policy.
        """
        if next_rate <= last_rate:
            return self.factor(slot)
        return max(MIN_FACTOR, self.factor(slot) * last_rate / next_rate)

    def after(self, factor: float, contributions: Sequence[Contribution]) -> float:
        """The factor after these contributions; the last of a batch has its samples and their summed KL as `sums`."""
        reports = [c.sums for c in contributions if c.finite and c.samples and len(c.sums)]
        samples, total = (sum(float(report[i]) for report in reports) for i in (0, 1))
        if not samples or math.isnan(total):
            return factor
        change = math.sqrt(self.desired * samples / max(total, 1e-30))
        return min(1.0, max(MIN_FACTOR, factor * min(MAX_CHANGE, max(MIN_CHANGE, change))))


def set_factor(slot: Slot, factor: float) -> None:
    """Set the factor of a store that is not in use yet."""
    slot.optimizer[STATE][0] = factor
