"""Sets the seeds of a batch's episodes, and reads the global generators, which those seeds do not cover."""

from __future__ import annotations

import random
from typing import Any

import numpy as np

from slipstream.envs.core.native_vector import find_native
from slipstream.rollout import Environment


def has_own_generators(env: Environment) -> bool:
    """Tell whether each copy of a batch takes the seeds of its episodes from a generator of its own."""
    return "rngs" in vars(env)


def set_episode_seeds(env: Environment, sequence: np.random.SeedSequence, alike: bool = False) -> bool:
    """Set the seeds of a batch's next reset, and tell whether its family allows that. `alike`: one for all copies."""
    if has_own_generators(env):
        sequences = [sequence] * env.copies if alike else sequence.spawn(env.copies)
        vars(env)["rngs"][:] = map(np.random.default_rng, sequences)
        return True
    if (native := find_native(env)) is not None:
        native.rng = np.random.default_rng(sequence)
        return True
    return False


def get_global_generators() -> object:
    """Return the states of `random` and `numpy.random`, for a comparison."""
    state: Any = np.random.get_state(legacy=False)["state"]  # type: ignore[call-overload]  # noqa: NPY002
    return random.getstate(), [np.asarray(value).tobytes() if np.ndim(value) else value for value in state.values()]
