"""Builds a run's network, in the kernels or in torch.

torch is imported only where `compute_path.choose` needs it.
"""

from __future__ import annotations

from collections.abc import Callable
from dataclasses import replace
from functools import partial
from typing import TYPE_CHECKING

from slipstream.assembly.builder import make_policy_kind
from slipstream.assembly.environment import Described
from slipstream.assembly.flat_network import AnyNetwork, Compiled, FlatNetwork
from slipstream.assembly.networks import compute_path
from slipstream.assembly.networks.architecture import describe_critics, make_relative_goals, resolve_architecture
from slipstream.assembly.networks.tables import locate_network_tables
from slipstream.config.registry import find_algorithm
from slipstream.config.run import Run
from slipstream.config.user_code.user_objects import UserObjects
from slipstream.envs.description import Description, describe
from slipstream.nets.kernels.actor_critic import CompiledActorCritic
from slipstream.nets.kernels.library import Library
from slipstream.nets.kernels.policy import CompiledPolicy
from slipstream.nets.torsos.kind import list_torsos
from slipstream.store.optimizer import TargetUpdate

if TYPE_CHECKING:
    from slipstream.nets.multi_policy import Network


def make_flat_network(run: Run, objects: UserObjects, source: Described, on_device: bool = False) -> FlatNetwork:
    """The run's network, to be filled with weights. `on_device`: they are copied to the run's device."""
    return make_policy_kind(run).build(objects, describe(source), on_device)


def make_differentiable_network(run: Run, objects: UserObjects, env: Description, on_device: bool) -> FlatNetwork:
    """Make the network that `net` describes."""
    path = compute_path.choose(run, objects, env)
    if isinstance(path, Library) and not (on_device and run.has_owner):
        network = make_compiled_network(path, run, env)
        return FlatNetwork(network, network.flat.weights, network.flat.gradient, network.flat.pieces, run)
    from slipstream.assembly.networks.torch_network import build_module

    return flatten_module(run, build_module(run, objects, env))


def flatten_module(run: Run, module: Network) -> FlatNetwork:
    """Make the parameters of a torch module views of flat vectors."""
    from slipstream.nets.policy import flatten, locate_parameters

    return FlatNetwork(module, *flatten(module), locate_parameters(module)[0], run)


def make_compiled_network(library: Library, run: Run, env: Description) -> Compiled:
    """The network of a run that the kernels cover; its weights are 0."""
    net, (group,), critics = resolve_architecture(run, env), env.groups, describe_critics(run)
    net = replace(net, torso=compute_path.get_torso_name(run, env))
    relative = make_relative_goals(env, net.torso == "mlp") if net.relative_goals else None
    if critics is not None:
        return CompiledActorCritic(library, group.shape, group.head, net, critics, relative)
    if net.critic == "auto":
        separate = list_torsos()[net.torso].has_own_critic and net.core == "none"
        net = replace(net, critic="separate" if separate else "shared")
    tables = locate_network_tables(run, env)
    return CompiledPolicy(library, group.shape, group.head, net, own=group.own, relative=relative, tables=tables)


def can_shard(run: Run, network: AnyNetwork) -> bool:
    """Tell whether `split.shards` can take effect: kernels alone compute the gradient of PPO's loss, on the CPU."""
    is_recordable = isinstance(network, CompiledPolicy) and network.recordable
    return is_recordable and run.traits.prepare is not None and not run.has_owner


def magnet_update(run: Run) -> float | None:
    """The Polyak coefficient of the run's magnet, which is stored as a target network; None if it has none."""
    rule = find_algorithm(run.algorithm).magnet_update
    return None if rule is None else rule(run.algo)


def target_update(run: Run) -> TargetUpdate | None:
    """Return the update schedule of the target network (see `SharedOptimizer`), if the algorithm has one."""
    if (tau := magnet_update(run)) is not None:
        return lambda since: tau
    rule: Callable[..., float] | None = find_algorithm(run.algorithm).target_update
    return None if rule is None else partial(rule, run.algo)
