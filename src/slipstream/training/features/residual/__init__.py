"""Keeps the controller that `base` names in the policy, and learns a correction that starts at zero."""

from __future__ import annotations

from slipstream.config.run import Run


def is_used(run: Run) -> bool:
    """Tell whether a run's options ask for this feature."""
    return bool(run.base)
