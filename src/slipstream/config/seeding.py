"""Derives every random stream of a run from its seed, by `SeedSequence.spawn_key`.

Each role, worker and incarnation has a key of its own.
"""

from __future__ import annotations

from enum import IntEnum

import numpy as np

from slipstream.config.run import Run


class Role(IntEnum):
    """The purpose of a seed, which is the first number of its spawn key."""

    WEIGHTS = 0
    ENVIRONMENT = 1
    ACTIONS = 2
    EVALUATION = 3
    COMPRESSION = 4
    OPPONENTS = 5
    NOISE = 6  # noise in a batch's loss; keyed by learner and version
    CLONING = 7
    DEVICE = 8
    SEARCH = 9
    REPLAYS = 10


def derive_seeds(run: Run, role: Role, *more: int) -> np.random.SeedSequence:
    """Derive the seed sequence of a role, and optionally of a worker and its incarnation."""
    return np.random.SeedSequence(run.seed, spawn_key=(role, *more))
