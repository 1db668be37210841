"""The policy network of a run, with its initial weights."""

from __future__ import annotations

from dataclasses import replace
from functools import partial

import torch
from gymnasium import spaces

from slipstream.config.registry import find_algorithm
from slipstream.config.run import Run, UserObjects
from slipstream.config.seeding import Role, seeds
from slipstream.envs.core.goals import REACHED, WANTED, places_of_goals
from slipstream.envs.description import Description, describe
from slipstream.errors import ConfigError
from slipstream.nets.actor_critic import ActorCritic
from slipstream.nets.multi_policy import MultiPolicy, Network
from slipstream.nets.policy import Policy, initialize
from slipstream.nets.relative_goals import RelativeGoals
from slipstream.nets.torsos import MLP, usual
from slipstream.store.optimizer import TargetUpdate
from slipstream.training.assembly.environment import Described, critics_of


def make_network(run: Run, objects: UserObjects, source: Described) -> Network:
    """The run's network, with the weights every run of this seed begins with; or the networks of its agents."""
    env = describe(source)
    state = torch.random.get_rng_state()  # a torso of the user's draws from torch's own generator
    seed = int(seeds(run, Role.WEIGHTS).generate_state(1)[0])
    torch.manual_seed(seed)
    net = run.net
    if by_value(run):
        if env.head.kind != "categorical":
            raise ConfigError(
                f"algorithm: {run.algorithm!r} is value-based, so it needs a Discrete action space; this "
                f"environment's actions are {env.head.kind} (a3c, ppo, impala and appo take them)"
            )
        if net.critic == "central":
            raise ConfigError(f"net.critic: central is for algorithms with a critic (a3c, ppo), not {run.algorithm!r}")
        if net.critic == "auto":  # the value is part of what acts, or nothing at all
            net = replace(net, critic="shared")
    if net.parts and net.torso == "auto" and env.team is None and isinstance(env.observation_space, spaces.Box):
        net = replace(net, torso=usual(env.shape))
    parts = env.groups
    quantiles = getattr(run.algo, "quantiles", 0) if by_value(run) else 0
    critics = critics_of(run)
    kinds = env.encoder.parts if env.team is None else None
    each: dict[str, Policy] = {}
    for part in parts:
        if critics is None:
            each[part.name] = Policy(
                part.shape,
                part.head,
                net,
                torso=objects.torso,
                own=part.own,
                quantiles=quantiles,
                parts=kinds,
                explore=run.explore,
            )
        else:
            each[part.name] = ActorCritic(
                part.shape, part.head, net, critics=critics, torso=objects.torso, parts=kinds, explore=run.explore
            )
    torch.random.set_rng_state(state)
    for i, one in enumerate(each.values()):
        initialize(one, seed + i)
        one.learning(False)
        if net.relative_goals:
            relate_goals(one, env)
    return MultiPolicy(each, env.shape, env.head) if len(each) > 1 else each[parts[0].name]


def relate_goals(policy: Policy, env: Description) -> None:
    """Give a network the offset to its goal as an input.

    Raises:
        ConfigError: there is no such way, or no MLP to see it.
    """
    both = places_of_goals(env) if env.goals else None
    if both is None or not isinstance(policy.torso, MLP):
        raise ConfigError(
            "net.relative_goals: true is for a single, non-hierarchical agent with an MLP, which observes "
            f"{REACHED} and "
            f"{WANTED} of one size and no images; set it to false"
        )
    for torso in (policy.torso, policy.value_torso or policy.torso):
        torso.relative = RelativeGoals(*both)


def by_value(run: Run) -> bool:
    """Whether the algorithm is value-based and epsilon-greedy."""
    return find_algorithm(run.algorithm).by_value


def target_update(run: Run) -> TargetUpdate | None:
    """How the target network follows the online one (see `SharedOptimizer`), where the algorithm has one."""
    rule = find_algorithm(run.algorithm).target_update
    return None if rule is None else partial(rule, run.algo)
