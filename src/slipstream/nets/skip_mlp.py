"""An MLP with two hidden layers and a linear skip connection, on a flat vector of weights."""

from __future__ import annotations

import math
from collections.abc import Callable, Sequence
from dataclasses import dataclass
from typing import TYPE_CHECKING, Literal, TypeVar

import numpy as np

from slipstream.rollout import Array

if TYPE_CHECKING:
    from torch import Tensor

Matrix = TypeVar("Matrix", Array, "Tensor")


@dataclass(frozen=True)
class SkipMLP:
    """The sizes of such a network."""

    inputs: int
    width: int
    outputs: int
    activation: Literal["relu", "tanh", "silu"]

    @property
    def shapes(self) -> list[tuple[int, int]]:
        """The shapes of the layers, in the order of `apply_layers`."""
        hidden = [(self.inputs, self.width), (1, self.width), (self.width, self.width), (1, self.width)]
        return [*hidden, (self.width, self.outputs), (self.inputs, self.outputs), (1, self.outputs)]

    @property
    def size(self) -> int:
        """The number of weights."""
        return sum(map(math.prod, self.shapes))

    def view_layers(self, weights: Matrix) -> list[Matrix]:
        """Return the layers as views of the flat weights."""
        layers = []
        for rows, columns in self.shapes:
            layers.append(weights[: rows * columns].reshape(rows, columns))
            weights = weights[rows * columns :]
        return layers

    def sample_weights(self, rng: np.random.Generator) -> Array:
        """Sample initial weights, with which all outputs are 0."""
        weights = np.zeros(self.size, np.float32)
        first, _, second, *_ = self.view_layers(weights)
        for layer in (first, second):
            layer[:] = rng.normal(size=layer.shape) / math.sqrt(len(layer))
        return weights


def apply_layers(layers: Sequence[Matrix], activation: Callable[[Matrix], Matrix], x: Matrix) -> Matrix:
    """Compute the outputs, in NumPy or in torch."""
    first, first_bias, second, second_bias, last, skip, last_bias = layers
    hidden = activation(activation(x @ first + first_bias) @ second + second_bias)
    outputs: Matrix = hidden @ last + x @ skip + last_bias
    return outputs
