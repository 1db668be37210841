"""The flat weights and gradients of a compiled network, laid out and initialized like those of its torch module."""

from __future__ import annotations

import math
from collections.abc import Sequence
from itertools import pairwise

import numpy as np

from slipstream.nets.kernels.library import Library
from slipstream.nets.pieces import GAINS, Piece, lay_out_parameters
from slipstream.rollout import Array, allocate_aligned

Shapes = list[tuple[str, tuple[int, ...]]]
F32 = np.dtype(np.float32)


def list_linear_shapes(name: str, inputs: int, outputs: int) -> Shapes:
    """The parameters of an nn.Linear."""
    return [(f"{name}.weight", (outputs, inputs)), (f"{name}.bias", (outputs,))]


def list_mlp_shapes(name: str, widths: Sequence[int]) -> Shapes:
    """The parameters of an MLP torso; `widths` begin with that of its input."""
    return [
        shape for i, pair in enumerate(pairwise(widths)) for shape in list_linear_shapes(f"{name}.layers.{i}", *pair)
    ]


class Parameters:
    """Named views of one vector of weights and one of gradients."""

    def __init__(self, library: Library, shapes: Shapes) -> None:
        """`shapes` are in the order of the torch module's `named_parameters`."""
        self.library = library
        self.pieces, size = lay_out_parameters(shapes)
        self.places = {piece.name: piece for piece in self.pieces}
        self.weights, self.gradient = allocate_aligned((size,), F32), allocate_aligned((size,), F32)

    @classmethod
    def from_module(cls, library: Library, pieces: list[Piece], weights: Array) -> Parameters:
        """Views of the weights of a torch module, for forward passes."""
        views = cls(library, [])
        views.pieces, views.places, views.weights = pieces, {piece.name: piece for piece in pieces}, weights
        return views

    def get_weight(self, name: str) -> Array:
        """The values of a parameter."""
        return self.places[name].view_in(self.weights)

    def get_gradient(self, name: str) -> Array:
        """The gradient of a parameter."""
        return self.places[name].view_in(self.gradient)

    def initialize(self, seed: int, log_std: float) -> None:
        """Initial weights with the distributions of `nets.policy.initialize` and `ActorCritic`, the same on any CPU."""
        for i, piece in enumerate(self.pieces):
            part, _, index = piece.name.partition(".")
            values, key = piece.view_in(self.weights), seed << 32 | i
            if part == "log_std":
                values[:] = log_std
            elif part in ("weights", "biases"):  # of Q-networks, as nn.Linear begins
                self.library.uniform(key, 1 / math.sqrt(self.places[f"weights.{index}"].shape[1]), values)
            elif "weight" in piece.name:
                self._initialize_orthogonal(values.reshape(len(values), -1), GAINS.get(part, math.sqrt(2)), key)

    def _initialize_orthogonal(self, matrix: Array, gain: float, key: int) -> None:
        wide = matrix if matrix.shape[0] <= matrix.shape[1] else matrix.T
        rows = np.empty(wide.shape, F32)
        self.library.normal(key, rows)
        self.library.orthonormalize(rows)
        wide[:] = rows * np.float32(gain)
