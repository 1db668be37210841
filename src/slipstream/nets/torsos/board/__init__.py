"""A torso for board games, over windows of 4 x 4 cells."""

from __future__ import annotations

from typing import TYPE_CHECKING

from slipstream.config.options import Net
from slipstream.nets.kernels.parameters import Parameters, Shapes, list_linear_shapes
from slipstream.nets.torsos.board.compiled import CompiledBoard
from slipstream.nets.torsos.board.sizes import FEATURES, FILTERS, count_window_inputs, count_windows
from slipstream.nets.torsos.kind import CompiledTorso, Inputs, StatedSize, Torso, add_image_weights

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

    def is_covered(self) -> bool:
        return True

    def find_uncovered_use(self, has_bytes: bool, has_own_critic: bool) -> str:
        return "a separate critic for boards" if has_own_critic else ""

    def list_parameter_shapes(self, prefix: str, inputs: Inputs, net: Net) -> tuple[Shapes, int]:
        of_all = list_linear_shapes(f"{prefix}.fc", count_windows(inputs.shape) * FILTERS, FEATURES)
        return list_linear_shapes(f"{prefix}.window", count_window_inputs(inputs.shape), FILTERS) + of_all, FEATURES

    def make_compiled(self, flat: Parameters, prefix: str, inputs: Inputs, net: Net) -> CompiledTorso:
        return CompiledBoard(flat, prefix, inputs.shape)


TORSOS = [BoardWindows()]
