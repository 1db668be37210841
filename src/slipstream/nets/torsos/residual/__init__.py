"""IMPALA's deep residual CNN (Espeholt et al. 2018, fig. 3, right)."""

from __future__ import annotations

from typing import TYPE_CHECKING

from slipstream.config.options import Net
from slipstream.nets.torsos.kind import Inputs, StatedSize, Torso, add_image_weights

if TYPE_CHECKING:
    from slipstream.nets.torsos.module import TorsoModule

WEIGHTS_PER_PIXEL = 128  # of its linear layer: 32 channels and 256 features, after three halvings of each side


class ResidualCNN(Torso):
    """See `Torso`."""

    name = "impala"
    takes_images = True

    def make_module(self, inputs: Inputs, net: Net) -> TorsoModule:
        from slipstream.nets.torsos.image_inputs import add_background
        from slipstream.nets.torsos.residual.module import Residual

        module = Residual(inputs.shape)
        module.centre = net.centre
        if net.background:
            add_background(module, inputs.shape)
        return module

    def add_stated_size(self, size: StatedSize) -> None:
        add_image_weights(size, WEIGHTS_PER_PIXEL)


TORSOS = [ResidualCNN()]
