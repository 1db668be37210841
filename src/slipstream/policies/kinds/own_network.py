"""The kind of policy that is a whole network of the user's."""

from __future__ import annotations

from typing import TYPE_CHECKING

from slipstream.assembly.flat_network import FlatNetwork, TorchFree, Traits
from slipstream.assembly.networks import compute_path, own_network
from slipstream.assembly.networks.network import flatten_module
from slipstream.assembly.networks.network_source import shorten_network_name
from slipstream.assembly.policy_kind import PolicyKind
from slipstream.config.user_code.user_objects import UserObjects
from slipstream.config.values import Json
from slipstream.envs.core.environment import Environment
from slipstream.envs.description import Description
from slipstream.nets.kernels.library import Library
from slipstream.nets.own.compiled import TracedPolicy
from slipstream.policies.kinds.network import NetworkKind

if TYPE_CHECKING:
    from torch import nn


class OwnNetworkKind(PolicyKind):
    """The option `network` names it."""

    traits = NetworkKind.traits

    def build(self, objects: UserObjects, env: Description, on_device: bool) -> FlatNetwork:
        run = self.run
        path = compute_path.choose(run, objects, env)
        if not isinstance(path, Library) or (on_device and run.has_owner):
            return flatten_module(run, own_network.build_own_module(run, objects, env))
        network = own_network.make_traced_network(path, run, objects, env)
        return FlatNetwork(network, network.flat.weights, network.flat.gradient, network.flat.pieces, run)

    def initialize(self, flat: FlatNetwork, env: Environment, own_torso: bool) -> Traits:
        network = flat.network
        trained = [True] * len(flat.pieces)
        if isinstance(network, TracedPolicy):
            flat.weights[:] = network.make_initial_weights()
        else:
            from slipstream.nets.user_modules.buffers import list_weights

            assert not isinstance(network, TorchFree)
            trained = [tensor.requires_grad for _, tensor in list_weights(network)]
        pieces = (piece for piece, is_trained in zip(flat.pieces, trained, strict=True) if is_trained)
        pieces = (piece for piece in pieces if not piece.name.startswith("novelty."))
        decaying = tuple((piece.offset, piece.end) for piece in pieces if len(piece.shape) > 1 and piece.shape[0] > 1)
        return Traits(mlp=False, images=False, decaying=decaying)

    def make_module(self, objects: UserObjects, env: Description) -> nn.Module:
        return own_network.build_own_module(self.run, objects, env)

    def describe(self, env: Description | None, own_torso: bool = False, parent: PolicyKind | None = None) -> str:
        return f"{self.title}, {shorten_network_name(self.run.network)}"

    def explain_deployment(self, env: Description) -> str:
        return NetworkKind(self.run).explain_deployment(env)

    def find_equivalent_algorithm(self) -> Json:
        return NetworkKind(self.run).find_equivalent_algorithm()
