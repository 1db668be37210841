"""The arithmetic of `SharedOptimizer` by the stock steps of `torch.optim`, for runs without compiled kernels.

torch's functions are called directly: the classes import torch._dynamo, which costs each worker seconds and 150 MB, and
add overhead to every step. A test checks that the results equal the classes'.
"""

from __future__ import annotations

import math

import numpy as np
import torch
from torch import Tensor
from torch.optim.rmsprop import rmsprop

from slipstream.rollout import Array
from slipstream.store.muon import MIN_NORM, compute_scale

BLOCK = 16_384  # elements
MOMENTUM = 0.9  # Muon's, and Adam's first beta
NEWTON_SCHULZ_STEPS = 5
NEWTON_SCHULZ_COEFFICIENTS = 3.4445, -4.7750, 2.0315


def orthogonalize(x: Tensor) -> Tensor:
    """Move the singular values of a matrix near 1, except for those below a 500th of its Frobenius norm."""
    if x.shape[0] > x.shape[1]:
        return orthogonalize(x.T).T
    a, b, c = NEWTON_SCHULZ_COEFFICIENTS
    x = x / torch.linalg.matrix_norm(x).clamp(min=MIN_NORM)
    for _ in range(NEWTON_SCHULZ_STEPS):
        gram = x @ x.T
        x = a * x + (b * gram + c * gram @ gram) @ x
    return x


def compute_muon_direction(gradient: Tensor, momentum: Tensor) -> Tensor:
    """Orthogonalize Nesterov's momentum; `momentum` does not include this gradient yet."""
    ahead = gradient.lerp(momentum.lerp(gradient, 1 - MOMENTUM), MOMENTUM)
    return compute_scale(*gradient.shape) * orthogonalize(ahead)


def follow_muon_direction(gradient: Tensor, direction: Tensor, weights: Tensor, momentum: Tensor, rate: float) -> None:
    """Make Muon's step in place."""
    weights.sub_(direction, alpha=rate)
    momentum.lerp_(gradient, 1 - MOMENTUM)


class TorchArithmetic:
    """Works in place: `before` and `after` are the same memory."""

    fused = False

    def __init__(self, kind: str, epsilon: float, decay: float, flush: bool) -> None:
        """`flush` sets denormal numbers to zero: the moments of dead units decay to them, and they are very slow."""
        self.kind, self.epsilon, self.decay, self.flush = kind, epsilon, decay, flush
        self.scratch, self.count = np.empty(BLOCK, np.float32), np.zeros((), np.float32)
        self.counter = torch.from_numpy(self.count)

    def is_zero(self, gradient: Array) -> bool:
        """Whether every element is 0."""
        return not gradient.any()

    def norm(self, gradient: Array) -> float:
        """The Euclidean norm."""
        return math.sqrt(np.dot(gradient, gradient))

    def step(self, gradient: Array, before: list[Array], after: list[Array], count: float, rate: float) -> None:
        """Take optimizer step number `count`, writing the weights and then the moments to `after`."""
        self.count[()] = count
        self.step_tensors(torch.from_numpy(gradient), [torch.from_numpy(array) for array in after], self.counter, rate)

    def step_tensors(self, gradient: Tensor, tensors: list[Tensor], counter: Tensor, rate: float) -> None:
        """Make the step on any device; `tensors` are the weights, then the moments."""
        g, weights, *state = ([tensor] for tensor in (gradient, *tensors))
        if self.kind == "rmsprop":
            rmsprop(
                weights,
                g,
                state[0],
                [],
                [],
                [counter],
                foreach=False,
                lr=rate,
                alpha=self.decay,
                eps=self.epsilon,
                weight_decay=0.0,
                momentum=0.0,
                centered=False,
            )
        elif self.kind in ("adam", "muon"):
            if self.flush:
                torch.set_flush_denormal(True)
            torch._fused_adam_(
                weights,
                g,
                state[0],
                state[1],
                [],
                [counter],
                amsgrad=False,
                maximize=False,
                beta1=MOMENTUM,
                beta2=0.999,
                lr=rate,
                weight_decay=0.0,
                eps=self.epsilon,
            )
            if self.flush:
                torch.set_flush_denormal(False)
        else:
            weights[0].sub_(g[0], alpha=rate)

    def find_direction(self, gradient: Array, momentum: Array, out: Array) -> None:
        """See `MuonArithmetic.find_direction`."""
        threads = torch.get_num_threads()
        if threads > 1:  # a replay has one, and a product's rounding depends on that
            torch.set_num_threads(1)
        out[:] = compute_muon_direction(torch.from_numpy(gradient), torch.from_numpy(momentum)).numpy()
        if threads > 1:
            torch.set_num_threads(threads)

    def follow_direction(
        self, gradient: Array, direction: Array, before: list[Array], after: list[Array], rate: float
    ) -> None:
        """See `MuonArithmetic.follow_direction`."""
        weights, momentum = map(torch.from_numpy, after)
        follow_muon_direction(torch.from_numpy(gradient), torch.from_numpy(direction), weights, momentum, rate)

    def update_target(self, weights: Array, before: Array, after: Array, tau: float) -> None:
        """Move the target network the fraction `tau` towards the weights."""
        share = np.float32(tau)
        for first in range(0, len(after), BLOCK):  # which stay in the CPU's cache from line to line
            followed = after[first : first + BLOCK]
            step = self.scratch[: len(followed)]
            np.subtract(weights[first : first + BLOCK], followed, out=step)
            step *= share
            followed += step
