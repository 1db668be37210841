"""Chooses the network for a program that wants one from a time budget whose unasked tuning has won.

Such a program may apply it to the controller as it came, so it must be no worse than that.
"""

from __future__ import annotations

import copy
import warnings
from dataclasses import replace
from typing import TYPE_CHECKING

import numpy as np

from slipstream.assembly.builder import make_policy_kind
from slipstream.config.files import run_from_dict
from slipstream.config.options import Net, Residual
from slipstream.config.run import Run
from slipstream.envs.description import describe_spaces
from slipstream.envs.residual.forms import make_form
from slipstream.store.checkpoint import SavedPolicy

if TYPE_CHECKING:
    from slipstream.policies.policy import Policy

ADVICE = "the format json has the tuned values, and tune=False (--no-tune) gives all time to the networks"
BEST_NETWORK = "this is the best network, which has beaten the controller as it came, but not the tuned controller"
NO_CORRECTION = "only the tuned controller has beaten the controller as it came, so this correction is always zero"


def choose_network(policy: Policy) -> Policy:
    """Return the policy itself, or else with a warning the best network if that has won, or a correction of zero."""
    if not (policy.usage.follows_tuned and policy.run.residual.races_gains):
        return policy
    if policy.usage.network_beats_base:
        warnings.warn(f"{BEST_NETWORK}; {ADVICE}", stacklevel=3)
        network = copy.deepcopy(policy)
        network.usage = replace(policy.usage, follows_tuned=False)
        return network
    if policy.description.outer.decoder.parts:  # no export takes such actions
        return policy
    warnings.warn(f"{NO_CORRECTION}; {ADVICE}", stacklevel=3)
    return _make_zero_correction(policy)


def _make_zero_correction(policy: Policy) -> Policy:
    """With weights of zero, a network adds nothing to a continuous action, and follows a discrete one."""
    own = policy.run.residual
    residual = Residual(parameters=own.parameters, values=own.values)
    plain = Run()
    run = replace(
        run_from_dict({"algorithm": "ppo"}, policy.run),
        net=Net(torso="mlp", hidden=(1,)),
        residual=residual,
        network="",
        own_torso="",
        explore=plain.explore,
        normalize_observations=False,
        normalize_rewards=False,
        observation_offset=(),
        observation_scale=(),
        observation_errors=(),
    )
    plant = describe_spaces(policy.description.outer)
    env = describe_spaces(make_form(plant.observation_space, plant.action_space, residual))
    env = replace(env, plant=plant, has_masks=policy.description.has_masks)
    objects = replace(policy.objects, torso=None, description=None)
    weights = np.zeros_like(make_policy_kind(run).build(objects, env, on_device=False).weights)
    state = {"steps": policy.steps, "version": policy.version, "parts": {"environment": env.to_dict()}}
    state["usage"] = replace(policy.usage, follows_tuned=False, samples=False)
    made = type(policy)(
        run, objects, SavedPolicy(policy.checkpoint, state, {"weights": weights, "moments": np.zeros(0)})
    )
    made.file = policy.file
    return made
