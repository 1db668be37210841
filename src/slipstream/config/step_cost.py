"""The one scale on which the cost of an environment's step is classified."""

from __future__ import annotations

from enum import IntEnum

NEGLIGIBLE_SECONDS = 1.5e-4  # from here on, a step costs several times what a policy gradient spends on it
EXPENSIVE_SECONDS = 5e-3  # from here on, several off-policy updates fit into a step


class CostClass(IntEnum):
    """The option `step_cost` says only whether steps are `EXPENSIVE`, so its `cheap` includes `NEGLIGIBLE`."""

    NEGLIGIBLE = 0
    CHEAP = 1
    EXPENSIVE = 2


def classify_step_cost(seconds: float) -> CostClass:
    """Classify the time of an average step."""
    if seconds >= EXPENSIVE_SECONDS:
        return CostClass.EXPENSIVE
    return CostClass.CHEAP if seconds >= NEGLIGIBLE_SECONDS else CostClass.NEGLIGIBLE
