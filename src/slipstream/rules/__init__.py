"""Update rules, one per file: how gradients become a new version of the weights.

Each has `pull(into) -> version`, `push(contribution)` and `leave()`. `consistent` tells whether a pull is always one
whole version.
"""

from __future__ import annotations

from typing import TYPE_CHECKING, Protocol

if TYPE_CHECKING:
    from slipstream.store.contribution import Contribution
    from slipstream.store.layout import Snapshot


class Rule(Protocol):
    """A worker's handle on the run's update rule; `lock.Rule` is the shortest one."""

    def pull(self, into: Snapshot) -> int:
        """Copy the newest weights into a snapshot, and return their version."""

    def push(self, contribution: Contribution) -> None:
        """Submit a gradient, which `SharedOptimizer.apply` applies."""

    def leave(self) -> None:
        """Tell the other workers not to wait for this one."""
