"""Sets the seeds of a batch's episodes, and tests whether a seed determines an episode."""

from __future__ import annotations

import numpy as np

from slipstream.envs.core.native_vector import Native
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
    if isinstance(env, Native):
        env.rng = np.random.default_rng(sequence)
        return True
    return False
