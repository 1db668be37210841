"""Hierarchical RL: a high-level policy sets subgoals for a low-level policy."""

from __future__ import annotations

from slipstream.config.run import Run


def is_used(run: Run) -> bool:
    """Tell whether a run's options ask for this feature."""
    return run.hierarchy.every > 0
