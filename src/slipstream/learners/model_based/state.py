"""All that the learner knows besides the policy. The parameter store holds it in the place of an optimizer's state."""

from __future__ import annotations

import math
from collections.abc import Mapping
from enum import IntEnum

import numpy as np

from slipstream.algos.mbpg import Networks
from slipstream.config.run import Run
from slipstream.envs.description import Description
from slipstream.experience.lagrangian import count_lagrangian_sums
from slipstream.nets.skip_mlp import SkipMLP
from slipstream.rollout import Array

PREDICTED_STEPS = 64


class Count(IntEnum):
    """The index of each integer of the state."""

    LAST_ROUND = 0  # the steps at that time
    PREDICTED_STEPS = 1
    ENVIRONMENT = 2  # the checksum of `env_kwargs`, and of the step of the last change
    FIRST_STEP = 3  # earlier ones had another environment


def describe_transition(env: Description, has_advice: bool = False) -> np.dtype[np.void]:
    """Return the type of one step.

    `serial` counts the steps of a worker's incarnation, and `age` those of an episode. `probe` numbers the first
    episodes, of which 2k - 1 and 2k share a seed, and is 0 afterwards. `version` is that of the policy.
    With constraints it has its `costs`, and an `outcome` for the Lagrangian, which is NaN unless an episode ends.
    `advice` is the action of a controller that is cloned, and NaN where it was not asked.
    """
    features = (math.prod(env.shape),)
    numbers = [("obs", "f4", features), ("next_obs", "f4", features), ("action", "f4", (env.head.outputs,))]
    counts = ("terminated", "age", "probe", "worker", "incarnation", "serial", "version")
    constrained = [("costs", "f4", (env.costs,)), ("outcome", "f4", (2 + env.costs,))] if env.costs else []
    advice = [("advice", "f4", (env.head.outputs,))] if has_advice else []
    return np.dtype([*numbers, ("reward", "f4"), *((name, "i4") for name in counts), *constrained, *advice])


def size_networks(run: Run, env: Description) -> Networks[SkipMLP]:
    """Return the sizes of the networks."""
    features = math.prod(env.shape)
    actions = env.head.outputs
    state = 2 * features + actions
    return Networks(
        model=SkipMLP(state + actions + features, run.algo.model_width, features, "silu"),
        reward=SkipMLP(state, run.algo.width, 3, "relu"),
        policy=SkipMLP(features, run.algo.width, actions, "tanh"),
        critic=SkipMLP(state, run.algo.width, 1, "silu"),
    )


def list_state_sizes(run: Run, env: Description) -> dict[str, int]:
    """Count the float32 of each array of the state."""
    features = math.prod(env.shape)
    sizes = {
        "transitions": run.algo.capacity * describe_transition(env, run.algo.clone_base).itemsize // 4,
        "counts": 2 * len(Count),
        "change_scale": features,
        "reward_moments": 2,
        "exogenous": features,
        "prediction": 2 * PREDICTED_STEPS * features,
    }
    if env.costs:
        sizes["lagrangian"] = 2 * count_lagrangian_sums(env.costs)
    for name, network in size_networks(run, env)._asdict().items():
        sizes[f"{name}_adam"] = 2 * network.size + 1
        if name != "policy":
            sizes[name] = network.size
    return sizes


class State:
    """Views of those arrays.

    Attributes:
        transitions: the replay buffer, a ring.
        counts: see `Count`.
        reward_moments: the mean and the scale of the rewards.
        prediction: the real and the predicted observations of a sequence that the model had not seen.
    """

    def __init__(self, run: Run, env: Description, arrays: Mapping[str, Array]) -> None:
        self.arrays = arrays
        self.transitions = arrays["transitions"].view(describe_transition(env, run.algo.clone_base))
        self.counts = arrays["counts"].view(np.int64)
        self.change_scale = arrays["change_scale"]
        self.reward_moments = arrays["reward_moments"]
        self.exogenous = arrays["exogenous"]
        self.prediction = arrays["prediction"].reshape(2, PREDICTED_STEPS, -1)

    def list_transitions(self, steps: int) -> Array:
        """List those that are kept after so many steps, the oldest first."""
        kept = self.transitions[:steps] if steps <= len(self.transitions) else np.roll(self.transitions, -steps)
        return kept[self.counts[Count.FIRST_STEP] - steps :]
