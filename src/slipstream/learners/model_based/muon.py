"""Muon for a model: its two hidden matrices follow the direction of `store/muon.py`, and Adam trains the rest."""

from __future__ import annotations

import math

import numpy as np

from slipstream.learners.model_based.adam import Adam
from slipstream.nets.skip_mlp import SkipMLP
from slipstream.rollout import Array
from slipstream.store.muon import HiddenMatrix, MuonArithmetic, find_directions

MOMENTUM = 0.9  # that of `MuonArithmetic`


class Muon(Adam):
    """Changes `weights` in place, and has Adam's `state`."""

    def __init__(self, sizes: SkipMLP, weights: Array, state: Array, arithmetic: MuonArithmetic) -> None:
        super().__init__(weights, state, MOMENTUM)
        offsets = np.cumsum([0, *map(math.prod, sizes.shapes)]).tolist()
        self.matrices = [HiddenMatrix(offsets[i], *sizes.shapes[i]) for i in (0, 2)]
        self.arithmetic = arithmetic
        self.direction = np.zeros_like(weights)

    def step(self, gradient: Array, rate: float) -> bool:
        """See `Adam.step`."""
        norm = math.sqrt(np.square(gradient, out=self.scratch).sum())
        if not math.isfinite(norm):
            return False
        gradient /= max(norm, 1)
        find_directions(self.arithmetic, self.matrices, gradient, self.mean, self.direction)
        moved = self.weights - np.float32(rate) * self.direction
        super().step(gradient, rate)
        for matrix in self.matrices:
            matrix.view_in(self.weights)[:] = matrix.view_in(moved)
        return True
