"""The network of a run over flat vectors of weights and gradients: compiled, or a torch module.

torch is imported only where `compute_path.choose` needs it.
"""

from __future__ import annotations

from collections.abc import Callable
from dataclasses import dataclass, replace
from functools import partial
from typing import TYPE_CHECKING, TypeAlias

import numpy as np

from slipstream.assembly import compute_path
from slipstream.assembly.architecture import make_relative_goals, resolve_architecture
from slipstream.assembly.environment import Described, describe_critics
from slipstream.assembly.search import lay_out_blocks, lay_out_feedback
from slipstream.assembly.tables import locate_network_tables
from slipstream.config.registry import find_algorithm
from slipstream.config.run import Run, UserObjects
from slipstream.envs.description import Description, describe
from slipstream.nets.kernels.actor_critic import CompiledActorCritic
from slipstream.nets.kernels.library import Library
from slipstream.nets.kernels.policy import CompiledPolicy
from slipstream.nets.pieces import Piece
from slipstream.nets.small.batched import Base, SmallNetwork
from slipstream.nets.torsos.kind import list_torsos
from slipstream.rollout import Array, Forward
from slipstream.store.optimizer import TargetUpdate

if TYPE_CHECKING:
    from slipstream.nets.multi_policy import Network

Compiled = CompiledPolicy | CompiledActorCritic
TorchFree = Compiled | SmallNetwork
AnyNetwork: TypeAlias = "Network | TorchFree"


@dataclass(frozen=True)
class FlatNetwork:
    """A network whose parameters and gradients are views of `weights` and `gradient`."""

    network: AnyNetwork
    weights: Array
    gradient: Array
    pieces: list[Piece]
    run: Run

    def make_acting_functions(self) -> tuple[Forward, Forward]:
        """The functions for the distribution parameters and for the values of one step."""
        if isinstance(self.network, TorchFree):
            return self.network.act, self.network.value
        from slipstream.nets.acting import choose_forward, make_compiled_forward

        if not self.run.autograd:
            from slipstream.compat.numpy_acting import make_numpy_forward

            return choose_forward(self.network, make_numpy_forward)
        if kernels := compute_path.get_kernels(self.run):
            return choose_forward(self.network, partial(make_compiled_forward, kernels, self.weights))
        return choose_forward(self.network)


def make_flat_network(run: Run, objects: UserObjects, source: Described, on_device: bool = False) -> FlatNetwork:
    """The run's network, to be filled with weights. `on_device`: they are copied to the run's device."""
    if run.is_search:
        small = make_small_network(run, objects, source)
        return FlatNetwork(small, small.weights, np.zeros_like(small.weights), small.pieces, run)
    return _make_differentiable_network(run, objects, describe(source), on_device)


def make_small_network(run: Run, objects: UserObjects, source: Described) -> SmallNetwork:
    """Make the network of a search; its weights are 0."""
    env = describe(source)
    blocks = lay_out_blocks(run, env)
    feedback = lay_out_feedback(run, env)
    if not run.net.base:
        return SmallNetwork(blocks, None, feedback)
    flat = _make_differentiable_network(run, objects, env, on_device=False)
    act, _ = flat.make_acting_functions()
    return SmallNetwork(blocks, Base(flat.weights, flat.pieces, flat.network.state_size, act), feedback)


def _make_differentiable_network(run: Run, objects: UserObjects, env: Description, on_device: bool) -> FlatNetwork:
    path = compute_path.choose(run, objects, env)
    if isinstance(path, Library) and not (on_device and run.device != "cpu"):
        network = make_compiled_network(path, run, env)
        return FlatNetwork(network, network.flat.weights, network.flat.gradient, network.flat.pieces, run)
    from slipstream.assembly.torch_network import make_network
    from slipstream.nets.device import select_device
    from slipstream.nets.policy import flatten, locate_parameters

    module = make_network(run, objects, env, only_base=True)
    return FlatNetwork(
        module, *flatten(module, on_device and select_device(run.device)), locate_parameters(module)[0], run
    )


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
    return is_recordable and run.traits.prepare is not None and run.device == "cpu"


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
