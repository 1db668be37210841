"""The MLP in kernels."""

from __future__ import annotations

from slipstream.nets.kernels.layers import as_inputs, plan_of
from slipstream.nets.kernels.parameters import Parameters
from slipstream.nets.torsos.kind import CompiledTorso, Inputs
from slipstream.rollout import Array


class CompiledMLP(CompiledTorso):
    """All its weights are in `layers`."""

    def __init__(self, flat: Parameters, prefix: str, inputs: Inputs, activation: str) -> None:
        self.layers = plan_of(flat, f"{prefix}.", activation)
        self.relative = inputs.relative
        self.recordable = inputs.relative is None

    def encode(self, obs: Array, rows: int, keep: bool) -> Array:
        """See `CompiledTorso.encode`."""
        return as_inputs(obs, rows, self.relative)
