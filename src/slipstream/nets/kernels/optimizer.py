"""The arithmetic of `store.optimizer.SharedOptimizer` in kernels."""

from __future__ import annotations

import math

from slipstream.nets.kernels.library import Library
from slipstream.rollout import Array
from slipstream.store.muon import MIN_NORM, compute_scale
from slipstream.store.optimizer import Kind
from slipstream.twins import compiled_twin


class CompiledArithmetic:
    """Each step reads one version of the weights and moments, and writes the next."""

    fused = True

    def __init__(self, library: Library, kind: Kind, epsilon: float, decay: float) -> None:
        self.library, self.kind, self.epsilon, self.decay = library, kind, epsilon, decay

    def is_zero(self, gradient: Array) -> bool:
        """Whether every element is 0."""
        return not self.library.any_nonzero(gradient)

    def norm(self, gradient: Array) -> float:
        """The Euclidean norm."""
        return math.sqrt(self.library.dot(gradient, gradient))

    @compiled_twin("nets/kernels/c/store.h")
    def step(self, gradient: Array, before: list[Array], after: list[Array], count: float, rate: float) -> None:
        """The optimizer's step number `count`; `before` and `after` are the weights, then the moments."""
        if self.kind in ("adam", "muon"):
            self.library.adam(gradient, *before, *after, count, rate, self.epsilon)
        elif self.kind == "rmsprop":
            self.library.rmsprop(gradient, *before, *after, rate, self.decay, self.epsilon)
        else:
            self.library.sgd(gradient, *before, *after, rate)

    def find_direction(self, gradient: Array, momentum: Array, out: Array) -> None:
        """See `MuonArithmetic.find_direction`."""
        self.library.muon_direction(gradient, momentum, compute_scale(*gradient.shape), MIN_NORM, out)

    def follow_direction(
        self, gradient: Array, direction: Array, before: list[Array], after: list[Array], rate: float
    ) -> None:
        """See `MuonArithmetic.follow_direction`."""
        self.library.muon(gradient, direction, *before, *after, rate)

    def update_target(self, weights: Array, before: Array, after: Array, tau: float) -> None:
        """Move the target network the fraction `tau` towards the weights."""
        self.library.polyak(weights, before, after, tau)
