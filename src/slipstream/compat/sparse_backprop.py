"""ReLU layers that skip zero activations, for Q-networks outside the kernels: several agents', and stored runs'."""

from __future__ import annotations

import numpy as np
from torch import Tensor

from slipstream.compat.critics_backprop import DenseLayers, Gradients
from slipstream.nets import blas
from slipstream.nets.kernels import library
from slipstream.nets.kernels.layers import ACTIVATIONS
from slipstream.rollout import Array

SAMPLE = 32  # rows sampled to estimate whether a unit is mostly active; a wrong guess costs only time
MEAN = np.full(SAMPLE, 1 / SAMPLE, np.float32)


def multiply_sparse(
    a: Array,
    b: Array,
    out: Array,
    *,
    bias: Array | None = None,
    times: Array | None = None,
    relu: bool = False,
    gate: Array | None = None,
    flip: Array | None = None,
) -> Array:
    """Fill `out [M, N]` with `a @ b` and return it, in a time that falls with the zeros of `a`.

    Args:
        a: `[M, K]`.
        b: `[K, N]`.
        out: shares no memory with the others.
        bias: `[N]`, added to each row.
        times: `[M]`, a factor of the bias for each row.
        relu: then negative elements become 0.
        gate: `[M, N]`: then the result becomes 0 where this is 0 or less.
        flip: `[N]`; in the columns where it is not 0, the result becomes 0 where `gate` is positive instead.
    """
    kernels = library.get_library()
    assert kernels is not None
    result = out if out.flags.c_contiguous or not relu else np.empty(out.shape, np.float32)
    if times is not None and bias is not None:
        kernels.product(times[:, None], bias[None], None, False, result)
        kernels.product(a, b, None, True, result)
    else:
        kernels.product(a, b, None if bias is None else np.ascontiguousarray(bias), False, result)
    if relu:
        kernels.activate(ACTIVATIONS["relu"], result)
    if gate is not None:  # NaN leaves it open
        result *= ~(gate <= 0) if flip is None else (gate <= 0) == (flip != 0)
    if result is not out:
        out[:] = result
    return out


class SparseLayers(DenseLayers):
    """Computes what `DenseLayers` does. NumPy makes the outputs, and the gradients of the first and the last layer."""

    def __init__(self, weights: list[Tensor], biases: list[Tensor], gradients: Gradients, activation: str) -> None:
        super().__init__(weights, biases, gradients, activation)
        assert self.relu
        blas.warm_up()
        self.arrays = [(w.numpy(), b.numpy()) for w, b in self.steps]
        self.slopes = [(w.numpy(), b.numpy()) for w, b in gradients]

    def forward(self, inputs: Array) -> Array:
        """`[N, outputs]`."""
        self._begin(inputs)
        for (w, b), x, out in zip(self.arrays, self.seen, self.seen[1:], strict=False):
            multiply_sparse(x, w, out, bias=b, relu=True)
        w, b = self.arrays[-1]
        return np.asarray(self.seen[-1] @ w + b)

    def backward(self, grad: Array, first: int, learned: int) -> Array:
        """See `DenseLayers.backward`."""
        seen, ones = [x[first : first + len(grad)] for x in self.seen], np.ones(learned, np.float32)
        layer = last = len(seen) - 1
        while True:
            dw, db = self.slopes[layer]
            if 0 < layer < last:
                multiply_sparse(grad[:learned].T, seen[layer][:learned], dw.T)
            else:
                np.matmul(seen[layer][:learned].T, grad[:learned], out=dw)
            np.matmul(ones, grad[:learned], out=db)
            if not layer:
                return grad
            if layer == last > 1 and grad.shape[1] == 1:
                grad, layer = self._from_one_output(grad, seen[-2], seen[-1], ones), layer - 2
            else:
                x = seen[layer]
                grad, layer = multiply_sparse(grad, self.arrays[layer][0].T, np.empty_like(x), gate=x), layer - 1

    def backpropagate_split(self, grad: Array, learned: int, first: int) -> Array:
        """See `DenseLayers.backpropagate_split`; rows without a gradient are zeros, and so cost little."""
        return np.asarray(self.backward(grad, 0, learned)[learned:] @ self.arrays[0][0][first:].T)

    def _from_one_output(self, grad: Array, before: Array, units: Array, ones: Array) -> Array:
        """Fill the last hidden layer's gradients; returns the gradient of the previous pre-activations.

        A unit's gradient is the output's times the unit's weight where the unit is active. Most of a critic's units are
        nearly always active or nearly never, so the common case is computed once, and only the exceptions are
        multiplied.
        """
        (w, _), (out, _), (dw, db) = self.arrays[-2], self.arrays[-1], self.slopes[-2]
        scale, weight, learned = grad[:, 0], out[:, 0], len(ones)
        mostly_on = np.rint(MEAN[: len(units)] @ np.sign(units[:SAMPLE]))
        usual = weight * mostly_on
        # minus its weight where a unit that is mostly on is off, its weight where another is on
        differs = multiply_sparse(grad, (weight - 2 * usual)[None], np.empty_like(units), gate=units, flip=mostly_on)
        multiply_sparse(
            differs[:learned].T, before[:learned], dw.T, bias=scale[:learned] @ before[:learned], times=usual
        )
        np.matmul(ones, differs[:learned], out=db)
        db += scale[:learned].sum() * usual
        return multiply_sparse(differs, w.T, np.empty_like(before), bias=w @ usual, times=scale, gate=before)
