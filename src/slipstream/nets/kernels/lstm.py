"""An LSTM over a rollout, whose state is zeroed where an episode starts; `nets.cores.LSTM` defines it."""

from __future__ import annotations

from collections.abc import Sequence

import numpy as np

from slipstream.nets.kernels.library import Library
from slipstream.nets.kernels.parameters import F32, Shapes
from slipstream.rollout import Array

NAMES = [f"core.cell.{name}_l0" for name in ("weight_ih", "weight_hh", "bias_ih", "bias_hh")]


def list_parameter_shapes(inputs: int, size: int) -> Shapes:
    """The parameters of the core."""
    return list(zip(NAMES, [(4 * size, inputs), (4 * size, size), (4 * size,), (4 * size,)], strict=True))


class CompiledLSTM:
    """The input projections of all steps are one matrix multiplication; the recurrence is one kernel."""

    def __init__(self, library: Library, weights: Sequence[Array], grads: Sequence[Array] = ()) -> None:
        """`weights`, and the `grads` that `backward` sets, are in the order of `NAMES`."""
        self.library, self.grads = library, grads
        self.w_in, self.w_rec, self.b_in, self.b_rec = weights
        self.size = self.w_rec.shape[1]
        self.kept: tuple[Array, ...] = ()

    def forward(self, x: Array, state: Array, starts: Array, keep: bool = False) -> tuple[Array, Array]:
        """Outputs `[T * B, size]` and the final state, for `x [T * B, F]`, `state [B, 2 size]`, `starts [T, B]`."""
        (T, B), H = starts.shape, self.size
        starts, state = np.ascontiguousarray(starts), np.array(state, F32, order="C")
        gates, before, outputs = (np.empty((T, B, n * H), F32) for n in (4, 2, 1))
        self.library.product(x, self.w_in.T, self.b_in + self.b_rec, False, gates.reshape(T * B, -1))
        self.library.lstm_forward(self.w_rec, starts, gates, state, before, outputs)
        if keep:
            self.kept = x, starts, gates, before
        return outputs.reshape(T * B, H), state

    def backward(self, grad: Array) -> Array:
        """Set the gradients from those of the first timesteps' outputs, which are overwritten; returns the inputs'."""
        x, starts, gates, before = self.kept
        (rows, H), B, product = grad.shape, starts.shape[1], self.library.product
        T = rows // B
        self.library.lstm_backward(self.w_rec, starts[:T], gates[:T], before[:T], grad.reshape(T, B, H))
        by_gates = gates[:T].reshape(rows, -1)
        dw_in, dw_rec, db_in, db_rec = self.grads
        product(by_gates.T, x[:rows], None, False, dw_in)
        product(by_gates.T, before[:T].reshape(rows, -1)[:, :H], None, False, dw_rec)
        db_rec[:] = np.add.reduce(by_gates, 0, out=db_in)
        by_inputs = np.empty((rows, x.shape[1]), F32)
        product(by_gates, self.w_in, None, False, by_inputs)
        return by_inputs
