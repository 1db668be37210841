"""An LSTM over a rollout, whose state is zeroed where an episode starts; `nets.cores.LSTM` defines it."""

from __future__ import annotations

from abc import ABC, abstractmethod
from collections.abc import Sequence

import numpy as np

from slipstream.nets.kernels.library import Library
from slipstream.nets.kernels.parameters import F32, Shapes
from slipstream.rollout import Array

NAMES = [f"core.cell.{name}_l0" for name in ("weight_ih", "weight_hh", "bias_ih", "bias_hh")]


def list_parameter_shapes(inputs: int, size: int) -> Shapes:
    """The parameters of the core."""
    return list(zip(NAMES, [(4 * size, inputs), (4 * size, size), (4 * size,), (4 * size,)], strict=True))


class CompiledCore(ABC):
    """The input projections of all steps are one matrix multiplication; the recurrence is one kernel."""

    state_parts: int

    def __init__(self, library: Library, weights: Sequence[Array], grads: Sequence[Array] = ()) -> None:
        """`weights`, and the `grads` that `backward` sets, are in the order of `NAMES`."""
        self.library, self.grads = library, grads
        self.w_in, self.w_rec, self.b_in, self.b_rec = weights
        self.size = self.w_rec.shape[1]
        self.state_size = self.state_parts * self.size
        self.kept: tuple[Array, ...] = ()  # the inputs, the starts, the earlier states, and what `backward` overwrites

    @abstractmethod
    def forward(self, x: Array, state: Array, starts: Array, keep: bool = False) -> tuple[Array, Array]:
        """Outputs `[T * B, size]` and the final state, for `x [T * B, F]`, `state [B, S]` and `starts [T, B]`."""

    @abstractmethod
    def backward(self, grad: Array) -> Array:
        """Set the gradients from those of the first timesteps' outputs, which are overwritten; returns the inputs'."""

    def _backpropagate_products(self, of_inputs: Array, of_state: Array) -> Array:
        """Set the gradients of both matrices, given those of their products; returns the gradient of the inputs."""
        x, _, before, *_ = self.kept
        rows, product = len(of_inputs), self.library.product
        product(of_inputs.T, x[:rows], None, False, self.grads[0])
        product(of_state.T, before.reshape(-1, self.state_size)[:rows, : self.size], None, False, self.grads[1])
        by_inputs = np.empty((rows, x.shape[1]), F32)
        product(of_inputs, self.w_in, None, False, by_inputs)
        return by_inputs


class CompiledLSTM(CompiledCore):
    """Its state is its last output, and then its cells."""

    state_parts = 2

    def forward(self, x: Array, state: Array, starts: Array, keep: bool = False) -> tuple[Array, Array]:
        """See `CompiledCore.forward`."""
        (T, B), H = starts.shape, self.size
        starts, state = np.ascontiguousarray(starts), np.array(state, F32, order="C")
        gates, before, outputs = (np.empty((T, B, n * H), F32) for n in (4, 2, 1))
        self.library.product(x, self.w_in.T, self.b_in + self.b_rec, False, gates.reshape(T * B, -1))
        self.library.lstm_forward(self.w_rec, starts, gates, state, before, outputs)
        if keep:
            self.kept = x, starts, before, gates
        return outputs.reshape(T * B, H), state

    def backward(self, grad: Array) -> Array:
        """See `CompiledCore.backward`."""
        T = len(grad) // self.kept[1].shape[1]
        starts, before, gates = (each[:T] for each in self.kept[1:])
        self.library.lstm_backward(self.w_rec, starts, gates, before, grad.reshape(*starts.shape, -1))
        by_gates = gates.reshape(len(grad), -1)
        self.grads[3][:] = np.add.reduce(by_gates, 0, out=self.grads[2])
        return self._backpropagate_products(by_gates, by_gates)
