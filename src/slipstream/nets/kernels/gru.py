"""A GRU over a rollout, whose state is zeroed where an episode starts; `torch.nn.GRUCell` defines it."""

from __future__ import annotations

import numpy as np

from slipstream.nets.kernels.lstm import CompiledCore
from slipstream.nets.kernels.parameters import F32
from slipstream.rollout import Array


class CompiledGRU(CompiledCore):
    """Its state is its last output."""

    state_parts = 1

    def forward(self, x: Array, state: Array, starts: Array, keep: bool = False) -> tuple[Array, Array]:
        """See `CompiledCore.forward`."""
        (T, B), H = starts.shape, self.size
        starts, state = np.ascontiguousarray(starts), np.array(state, F32, order="C")
        gates, sums, before, outputs = (np.empty((T, B, n * H), F32) for n in (3, 3, 1, 1))
        self.library.product(x, self.w_in.T, self.b_in, False, gates.reshape(T * B, -1))
        self.library.gru_forward(self.w_rec, self.b_rec, starts, gates, sums, state, before, outputs)
        if keep:
            self.kept = x, starts, before, gates, sums
        return outputs.reshape(T * B, H), state

    def backward(self, grad: Array) -> Array:
        """See `CompiledCore.backward`."""
        T = len(grad) // self.kept[1].shape[1]
        starts, before, gates, sums = (each[:T] for each in self.kept[1:])
        self.library.gru_backward(self.w_rec, starts, gates, sums, before, grad.reshape(before.shape))
        by_gates, by_sums = gates.reshape(len(grad), -1), sums.reshape(len(grad), -1)
        self.library.sum_rows(by_gates, self.grads[2])
        self.library.sum_rows(by_sums, self.grads[3])
        return self._backpropagate_products(by_gates, by_sums)
