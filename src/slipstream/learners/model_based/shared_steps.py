"""The steps of a time budget's other trials, as transitions of this learner."""

from __future__ import annotations

from pathlib import Path

import numpy as np

from slipstream.envs.description import Description
from slipstream.experience.replay_buffer.shared_steps import find_shared_steps
from slipstream.learners.model_based.dataset import Scales
from slipstream.learners.model_based.state import describe_transition
from slipstream.rollout import Array

MAX_DEVIATIONS = 30  # a validation plays a diverging episode to its end


def read_shared_steps(directory: Path, step: int, env: Description, has_advice: bool = False) -> Array:
    """Read those that apply at this step of the run, the newest episodes first."""
    found = find_shared_steps(directory, step)
    if found is None:
        return np.zeros(0, describe_transition(env, has_advice))
    with np.load(found[0]) as file:
        arrays = dict(file)
    lengths = arrays["length"]
    episode = np.repeat(np.arange(len(lengths)), lengths)
    rows = np.arange(len(episode))
    steps = np.zeros(len(rows), describe_transition(env, has_advice))
    steps["obs"] = arrays["obs"][rows + episode]
    steps["next_obs"] = arrays["obs"][rows + episode + 1]
    steps["action"] = env.decoder.encode(arrays["action"])
    steps["reward"] = arrays["reward"]
    steps["age"] = rows - (lengths.cumsum() - lengths)[episode]
    steps["terminated"] = arrays["terminated"][episode] & (steps["age"] == lengths[episode] - 1)
    steps["worker"] = -1
    if has_advice:
        steps["advice"] = np.nan
    return steps


def add_shared_steps(own: Array, shared: Array, scales: Scales) -> Array:
    """Put at most as many before the learner's own, where they are sampled least."""
    if not len(shared):
        return own
    shared = shared[: len(own)]
    is_near = (np.abs(shared["next_obs"] - scales.mean) < MAX_DEVIATIONS * scales.obs).all(1)
    return np.concatenate([shared[is_near], own])
