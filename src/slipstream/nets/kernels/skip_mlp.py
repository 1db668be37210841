"""`nets/skip_mlp.py` in kernels."""

from __future__ import annotations

import numpy as np

from slipstream.nets.kernels.library import Library
from slipstream.nets.skip_mlp import SkipMLP
from slipstream.rollout import Array

ACTIVATIONS = ("relu", "tanh", "silu")  # these and the next two as in c/skip_mlp.h
PADDING = 16
STRIP = 48
NO_GRADIENT, TO_INPUTS, TO_WEIGHTS = range(3)


class CompiledSkipMLP:
    """A backward pass belongs to the last forward pass."""

    def __init__(self, library: Library, sizes: SkipMLP, weights: Array) -> None:
        self.library = library
        self.sizes = sizes
        self.weights = weights
        self.gradient = np.zeros_like(weights)
        self.tape = np.zeros(0, np.float32)

    def reserve_tape(self, rows: int) -> Array:
        """Return a tape for so many rows, which begins on a cache line."""
        size = rows * (4 * (self.sizes.width + PADDING) + self.sizes.outputs + PADDING)
        if len(self.tape) < size:
            room = np.zeros(size + PADDING, np.float32)
            self.tape = room[-(room.ctypes.data // 4) % PADDING :]
        return self.tape

    def forward(self, x: Array, keeps: int = NO_GRADIENT) -> Array:
        """Compute the outputs of `[N, inputs]`. `keeps` names the backward pass that follows."""
        out = np.empty((len(x), self.sizes.outputs), np.float32)
        tape = self.reserve_tape(STRIP if keeps == NO_GRADIENT else len(x))
        activation = ACTIVATIONS.index(self.sizes.activation)
        self.library.skip_forward(self.weights, self.sizes.width, activation, keeps, x, tape, out)
        return out

    def backward_to_inputs(self, x: Array, d_out: Array) -> Array:
        """Return the gradient of the inputs."""
        d_x = np.empty(x.shape, np.float32)
        self.library.skip_backward(self.weights, self.sizes.width, x, self.tape, d_out, d_x, None)
        return d_x

    def backward_to_weights(self, x: Array, d_out: Array) -> Array:
        """Return the gradient of the weights."""
        self.library.skip_backward(self.weights, self.sizes.width, x, self.tape, d_out, None, self.gradient)
        return self.gradient
