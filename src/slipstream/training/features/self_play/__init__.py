"""Opponents of a policy that plays against its own past."""

from __future__ import annotations

from slipstream.config.run import Run


def is_used(run: Run) -> bool:
    """Tell whether a run's options ask for this feature."""
    return run.self_play != "mirror"
