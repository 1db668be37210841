"""A CNN for small grids, whose bytes are brightness (`small`) or categories (`codes`)."""

from __future__ import annotations

from dataclasses import dataclass
from typing import TYPE_CHECKING

from slipstream.config.options import Net
from slipstream.nets.torsos.kind import Inputs, StatedSize, Torso, add_image_weights

if TYPE_CHECKING:
    from slipstream.nets.torsos.module import TorsoModule

WEIGHTS_PER_CELL = 4096  # of its linear layer: 32 channels and 128 features


@dataclass
class GridCNN(Torso):
    """See `Torso`."""

    name: str
    codes: bool
    takes_images = True

    def make_module(self, inputs: Inputs, net: Net) -> TorsoModule:
        from slipstream.nets.torsos.grids.module import Small

        return Small(inputs.shape, self.codes)

    def add_stated_size(self, size: StatedSize) -> None:
        add_image_weights(size, WEIGHTS_PER_CELL)


TORSOS = [GridCNN("small", codes=False), GridCNN("codes", codes=True)]
