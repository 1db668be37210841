"""A torso for board games, over windows of 4 x 4 cells."""

from __future__ import annotations

from typing import TYPE_CHECKING

from slipstream.config.options import Net
from slipstream.nets.torsos.kind import Inputs, StatedSize, Torso, add_image_weights

if TYPE_CHECKING:
    from slipstream.nets.torsos.module import TorsoModule

WEIGHTS_PER_CELL = 4096  # of its linear layer: 64 filters and 128 features, for about half as many windows as cells


class BoardWindows(Torso):
    """See `Torso`."""

    name = "board"
    takes_images = True

    def make_module(self, inputs: Inputs, net: Net) -> TorsoModule:
        from slipstream.nets.torsos.board.module import Board

        return Board(inputs.shape)

    def add_stated_size(self, size: StatedSize) -> None:
        add_image_weights(size, WEIGHTS_PER_CELL)


TORSOS = [BoardWindows()]
