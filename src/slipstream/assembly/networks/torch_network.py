"""The network of a run as a torch module, with its initial weights."""

from __future__ import annotations

from collections.abc import Callable
from typing import cast

import numpy as np
import torch

from slipstream.assembly.builder import make_policy_kind
from slipstream.assembly.environment import Described
from slipstream.assembly.networks.architecture import (
    derive_weights_seed,
    describe_critics,
    is_value_based,
    make_relative_goals,
    resolve_architecture,
)
from slipstream.assembly.networks.compute_path import get_kernels
from slipstream.assembly.networks.exploration_networks import add_exploration_networks
from slipstream.assembly.networks.tables import locate_network_tables
from slipstream.config.options import Net
from slipstream.config.run import Run
from slipstream.config.user_code.user_objects import UserObjects
from slipstream.envs.description import Description, describe
from slipstream.envs.identity import module_state
from slipstream.nets import compiled_lstm
from slipstream.nets.actor_critic import ActorCritic
from slipstream.nets.cores import LSTM
from slipstream.nets.distributions import Head
from slipstream.nets.inputs.tables import Tables
from slipstream.nets.kernels.definitions import find_edited_file
from slipstream.nets.multi_policy import MultiPolicy, Network
from slipstream.nets.policy import Policy, initialize
from slipstream.nets.torsos.joined import remember_background
from slipstream.nets.torsos.mlp.module import MLP
from slipstream.nets.torsos.module import TorsoModule
from slipstream.nets.user_modules.frozen import freeze_parameters
from slipstream.nets.user_modules.torch_defaults import use_float32
from slipstream.rollout import Array

Subclass = Callable[[tuple[int, ...], Head, Net, object, Tables | None], Policy]


def make_network(run: Run, objects: UserObjects, source: Described) -> Network:
    """The run's network, with the weights every run of this seed begins with; or the networks of its agents."""
    return cast(Network, make_policy_kind(run).make_module(objects, describe(source)))


def build_module(run: Run, objects: UserObjects, env: Description, subclass: Subclass | None = None) -> Network:
    """Build the network that `net` describes, or a subclass that extends it."""
    module_state.apply(objects.module_state)  # a learner opens no environment
    with use_float32(), torch.random.fork_rng(devices=[]):  # a torso of the user's draws from the generator
        network = _build_seeded_network(run, objects, env, subclass)
    freeze_parameters(network, run.net.frozen)
    return network


def _build_seeded_network(run: Run, objects: UserObjects, env: Description, subclass: Subclass | None) -> Network:
    seed, net = derive_weights_seed(run), resolve_architecture(run, env)
    torch.default_generator.manual_seed(seed)  # `torch.manual_seed` would seed the devices too
    parts = env.groups
    quantiles = getattr(run.algo, "quantiles", 0) if is_value_based(run) else 0
    critics = describe_critics(run)
    kinds = env.encoder.parts if env.team is None else None
    each: dict[str, Policy] = {}
    for part in parts:
        if subclass is not None:
            each[part.name] = subclass(part.shape, part.head, net, objects.torso, locate_network_tables(run, env))
        elif critics is None:
            each[part.name] = Policy(
                part.shape,
                part.head,
                net,
                torso=objects.torso,
                own=part.own,
                quantiles=quantiles,
                parts=kinds,
                tables=locate_network_tables(run, env),
            )
        else:
            each[part.name] = ActorCritic(part.shape, part.head, net, critics=critics, torso=objects.torso, parts=kinds)
    for i, one in enumerate(each.values()):
        add_exploration_networks(one, run, objects, env)
        initialize(one, seed + i)
        one.set_training_mode(False)
        for core in one.modules():
            if isinstance(core, LSTM) and get_kernels(run) and not find_edited_file():
                core.accelerator = compiled_lstm.run_lstm
        if net.relative_goals:
            for torso in (one.torso, one.value_torso or one.torso):
                torso.relative = make_relative_goals(env, isinstance(torso, MLP))
    return MultiPolicy(each, env.shape, env.head) if len(each) > 1 else each[parts[0].name]


def has_torso(policy: Network, *kinds: type) -> bool:
    """Whether any of the networks has a torso of these classes."""
    each = policy.each if isinstance(policy, MultiPolicy) else [policy]
    return any(isinstance(one.torso, kinds) for one in each)


def has_dense_torso(policy: Network) -> bool:
    """Whether any of the networks has a built-in torso that `is_dense`."""
    each = policy.each if isinstance(policy, MultiPolicy) else [policy]
    return any(isinstance(one.torso, TorsoModule) and one.torso.is_dense for one in each)


def show_first(policy: Network, obs: Array) -> None:
    """Set the CNNs' backgrounds from the first observations of an episode."""
    each = policy.each if isinstance(policy, MultiPolicy) else [policy]
    for one, mine in zip(each, policy.networks(obs[None]), strict=True):
        seen = policy.select_features(one, obs[mine]) if isinstance(policy, MultiPolicy) else obs
        remember_background(one, torch.from_numpy(np.ascontiguousarray(seen)))
