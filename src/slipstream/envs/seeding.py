"""Sets the seeds of a batch's episodes, and tests whether a seed determines an episode."""

from __future__ import annotations

import random
from collections.abc import Callable
from contextlib import closing
from dataclasses import dataclass

import numpy as np

from slipstream.envs.core.native_vector import Native
from slipstream.envs.random_play import record_trajectory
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


@dataclass(frozen=True)
class Seeding:
    """How the seed of `reset` affects the episodes under the same actions.

    Attributes:
        repeats: two new environments gave the same trajectory for the same seed.
        in_order: they did, but one environment gave another trajectory at its second reset with that seed.
        single: every reset gave the same trajectory, whatever its seed.
        global_generator: the environment uses `random` or `numpy.random`, which all environments of a process share.
    """

    repeats: bool
    in_order: bool
    single: bool
    global_generator: bool


def check_seeding(open_environment: Callable[[], Environment], steps: int) -> Seeding:
    """Compare the first `steps` steps after several resets of two environments, which are open one at a time."""

    def record(env: Environment, seed: int) -> bytes | None:
        return record_trajectory(env, steps) if set_episode_seeds(env, np.random.SeedSequence(seed)) else None

    generators = get_global_generators()
    with closing(open_environment()) as env:
        first = record(env, 0) or record_trajectory(env, steps)
        second = record(env, 0)
    with closing(open_environment()) as env:
        repeats = first == (record(env, 0) or record_trajectory(env, steps))
        # An environment may pick one of a few episodes by its seed.
        single = repeats and first == second and all(record(env, seed) == first for seed in range(1, 6))
    in_order = repeats and second is not None and second != first
    return Seeding(repeats, in_order, single, generators != get_global_generators())


def get_global_generators() -> object:
    """Return the states of `random` and `numpy.random`, for a comparison."""
    return random.getstate(), repr(np.random.get_state())  # noqa: NPY002
