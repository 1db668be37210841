"""The kind of policy whose low level is a network of the user's, below a built-in high level."""

from __future__ import annotations

from dataclasses import replace
from typing import TYPE_CHECKING

from slipstream.assembly.flat_network import FlatNetwork, Traits
from slipstream.assembly.networks.network import flatten_module
from slipstream.assembly.networks.network_source import shorten_network_name
from slipstream.assembly.policy_kind import PolicyKind
from slipstream.config.user_code.user_objects import UserObjects
from slipstream.config.values import Json
from slipstream.envs.core.environment import Environment
from slipstream.envs.description import Description
from slipstream.errors import ConfigError
from slipstream.policies.kinds.network import NetworkKind
from slipstream.policies.kinds.own_network import OwnNetworkKind
from slipstream.training.features.hierarchy.levels import LOWER, UPPER

if TYPE_CHECKING:
    from slipstream.nets.multi_policy import MultiPolicy
    from slipstream.nets.policy import Policy


class OwnLowLevelKind(PolicyKind):
    """The option `network` names its low level."""

    traits = OwnNetworkKind.traits

    def build(self, objects: UserObjects, env: Description, on_device: bool) -> FlatNetwork:
        return flatten_module(self.run, self.make_module(objects, env))

    def initialize(self, flat: FlatNetwork, env: Environment, own_torso: bool) -> Traits:
        return OwnNetworkKind(self.run).initialize(flat, env, own_torso)

    def make_module(self, objects: UserObjects, env: Description) -> MultiPolicy:
        from slipstream.assembly.networks.own_network import build_own_module
        from slipstream.assembly.networks.torch_network import build_module
        from slipstream.nets.multi_policy import MultiPolicy
        from slipstream.nets.policy import Policy

        assert env.team is not None
        lower = build_own_module(self.run, objects, env)
        self._check_low_level(lower)
        built_in = replace(self.run, network="", net=replace(self.run.net, frozen=()))
        alone = replace(env, team=replace(env.team, groups=env.groups[:1]))
        upper = build_module(built_in, replace(objects, torso=None), alone)
        assert isinstance(upper, Policy)
        return MultiPolicy({UPPER: upper, LOWER: lower}, env.shape, env.head)

    def _check_low_level(self, lower: Policy) -> None:
        from slipstream.nets.user_modules.buffers import gather_roles

        if lower.head.family is not None:
            raise ConfigError(
                "network: with hierarchy.every both levels sample from one kind of distribution, which is a Gaussian; "
                "return a Normal, or mean and std"
            )
        roles = gather_roles(lower.get_submodule("network"))
        changing = [*roles.statistics, *roles.noise]
        if self.run.hierarchy.frozen and changing:
            raise ConfigError(
                f"hierarchy.frozen: True cannot keep the low level as it is, as training updates its buffer "
                f"{changing[0]}; set it to false"
            )

    def describe(self, env: Description | None, own_torso: bool = False, parent: PolicyKind | None = None) -> str:
        upper = NetworkKind(self.run).describe(env)
        return f"{upper} above {shorten_network_name(self.run.network)}"

    def find_equivalent_algorithm(self) -> Json:
        return OwnNetworkKind(self.run).find_equivalent_algorithm()
