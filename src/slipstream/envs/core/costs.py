"""The costs of steps: as a learner takes them, and as Safety-Gymnasium returns them after the reward."""

from __future__ import annotations

from collections.abc import Sequence
from typing import TYPE_CHECKING, Any, Protocol

from slipstream.rollout import Array

if TYPE_CHECKING:
    from slipstream.verdict.metrics import Constraint


class CostMeter(Protocol):
    """Measures a cost for each constraint in the steps of a batch."""

    constraints: Sequence[Constraint]
    errors: dict[str, str]

    def keep_costs(self) -> None:
        """Log the costs from now on."""

    def take_costs(self, valid: Array) -> Array:
        """Return the costs `[T, B, constraints]` of the last steps, which were made where `valid [T, B]` is true."""


def move_cost_to_info(result: Any) -> Any:
    """Return six values as Gymnasium's five, with `info["cost"]`. Any other result stays as it is."""
    if not (isinstance(result, tuple | list) and len(result) == 6 and isinstance(result[5], dict)):
        return result
    obs, reward, cost, terminated, truncated, info = result
    return obs, reward, terminated, truncated, info | {"cost": cost}
