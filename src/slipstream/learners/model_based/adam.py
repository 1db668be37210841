"""Adam with a short memory, on gradients whose norm is clipped to 1."""

from __future__ import annotations

import math

import numpy as np

from slipstream.rollout import Array

SQUARE_DECAY = 0.99
EPSILON = 1e-8
FLUSH_INTERVAL = 64
MIN_MOMENT = 1e-24  # those of dead units would decay to denormal numbers, which are slow


class Adam:
    """Changes `weights` in place. `state` has both moments, and then the number of steps."""

    def __init__(self, weights: Array, state: Array, momentum: float) -> None:
        self.weights = weights
        self.state = state
        self.mean, self.square = state[:-1].reshape(2, -1)
        self.momentum = momentum
        self.scratch = np.empty_like(weights)

    def step(self, gradient: Array, rate: float) -> bool:
        """Make a step, which overwrites the gradient; return False if that is not finite."""
        scratch = np.square(gradient, out=self.scratch)
        norm = math.sqrt(scratch.sum())
        if not math.isfinite(norm):
            return False
        clip = 1 / max(norm, 1)
        self.state[-1] += 1
        count = int(self.state[-1])
        gradient *= (1 - self.momentum) * clip
        self.mean *= self.momentum
        self.mean += gradient
        scratch *= (1 - SQUARE_DECAY) * clip**2
        self.square *= SQUARE_DECAY
        self.square += scratch
        np.sqrt(self.square, out=scratch)
        scratch += EPSILON
        np.divide(self.mean, scratch, out=scratch)
        scratch *= rate * math.sqrt(1 - SQUARE_DECAY**count) / (1 - self.momentum**count)
        self.weights -= scratch
        if count % FLUSH_INTERVAL == 0:
            self.state[np.abs(self.state) < MIN_MOMENT] = 0
        return True
