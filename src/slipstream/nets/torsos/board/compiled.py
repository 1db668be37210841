"""The torso for board games in kernels."""

from __future__ import annotations

from slipstream.nets.kernels.layers import Layers, as_inputs, plan_of
from slipstream.nets.kernels.parameters import Parameters
from slipstream.nets.torsos.board.sizes import locate_windows
from slipstream.nets.torsos.kind import CompiledTorso
from slipstream.rollout import Array


class CompiledBoard(CompiledTorso):
    """Each window is a row of the shared layer."""

    learns = True

    def __init__(self, flat: Parameters, prefix: str, shape: tuple[int, ...]) -> None:
        self.window = Layers(flat, plan_of(flat, f"{prefix}.window", "relu"))
        self.layers = plan_of(flat, f"{prefix}.fc", "relu")
        self.cells = locate_windows(shape).flatten()

    def encode(self, obs: Array, rows: int, keep: bool) -> Array:
        """See `CompiledTorso.encode`."""
        windows = as_inputs(obs, rows).take(self.cells, 1, mode="clip")  # the default mode is slower
        return self.window.forward(windows.reshape(-1, self.window.inputs), keep).reshape(rows, -1)

    def backward(self, by_features: Array) -> None:
        """See `CompiledTorso.backward`."""
        self.window.backward(by_features.reshape(-1, self.window.outputs))
