"""Clones the controller or the log that `init` names, before reinforcement learning begins."""

from __future__ import annotations

from slipstream.config.run import Run


def is_used(run: Run) -> bool:
    """Tell whether a run's options ask for this feature."""
    return run.teacher is not None
