"""Hindsight experience replay (HER), in the replay buffer or in on-policy rollouts."""

from __future__ import annotations

from slipstream.config.run import Run


def is_used(run: Run) -> bool:
    """Tell whether a run's options ask for this feature."""
    if run.has_replay:
        return run.replay.hindsight != "none"
    return bool(getattr(run.algo, "hindsight", 0))  # a hyperparameter of some algorithms
