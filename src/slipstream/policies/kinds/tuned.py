"""The kind of policy that is the user's controller with other values of its parameters."""

from __future__ import annotations

from slipstream.assembly.policy_kind import PolicyKind, PolicyTraits
from slipstream.config.values import Json
from slipstream.envs.description import Description
from slipstream.envs.residual.parameters import Parameters, read_own_values
from slipstream.nets.policy_file import Usage
from slipstream.policies.kinds.corrected import CorrectedKind
from slipstream.policies.kinds.small import SmallKind
from slipstream.rollout import Array


class TunedKind(CorrectedKind):
    """It is stored as a small policy without inputs, whose biases are the coordinates of the values."""

    def __init__(self, learned: PolicyKind) -> None:
        super().__init__(learned)
        self.traits = PolicyTraits(computed_by="NumPy")

    def is_controller_alone(self, usage: Usage) -> bool:
        return True

    def read_parameters(self, env: Description, weights: Array, usage: Usage) -> Json:
        if usage.follows_base:
            return read_own_values(self.run.residual)
        _, biases, _ = SmallKind(self.run).lay_out_blocks(env).each[0].view_weights(weights)
        parameters = Parameters(self.run.residual.parameters)
        return parameters.name_values(parameters.decode(biases))

    def describe(self, env: Description | None, own_torso: bool = False, parent: PolicyKind | None = None) -> str:
        return f"{self.name}, tuned by {self.title}"

    def explain_deployment(self, env: Description) -> str:
        return ""
