"""The multilayer perceptron (MLP): the fully connected layers of `net.hidden`."""

from __future__ import annotations

import math
from typing import TYPE_CHECKING

from slipstream.config.options import Net
from slipstream.nets.kernels.parameters import Parameters, Shapes, list_mlp_shapes
from slipstream.nets.torsos.kind import CompiledTorso, InputLayer, Inputs, Torso
from slipstream.nets.torsos.mlp.compiled import CompiledMLP

if TYPE_CHECKING:
    from slipstream.nets.torsos.module import TorsoModule


class Perceptron(Torso):
    """See `Torso`."""

    name = "mlp"
    has_own_critic = True

    def make_module(self, inputs: Inputs, net: Net) -> TorsoModule:
        from slipstream.nets.torsos.mlp.module import MLP

        return MLP(inputs.shape, net.hidden, net.activation)

    def is_covered(self) -> bool:
        return True

    def list_parameter_shapes(self, prefix: str, inputs: Inputs, net: Net) -> tuple[Shapes, int]:
        widths = [math.prod(inputs.shape), *net.hidden]
        return list_mlp_shapes(prefix, widths), widths[-1]

    def list_input_layers(self, prefix: str, inputs: Inputs, net: Net) -> list[InputLayer]:
        if not net.hidden:
            return []
        return [InputLayer(f"{prefix}.layers.0.weight", f"{prefix}.layers.0.bias", 0, math.prod(inputs.shape))]

    def make_compiled(self, flat: Parameters, prefix: str, inputs: Inputs, net: Net) -> CompiledTorso:
        return CompiledMLP(flat, prefix, inputs, net.activation)


TORSOS = [Perceptron()]
