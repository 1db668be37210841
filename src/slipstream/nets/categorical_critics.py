"""XQC's critics: batch normalization, weights of unit length, and a categorical distribution of returns.

The optimizer rescales each unit's incoming weights after every step; see `Layout.unit_columns`.
"""

from __future__ import annotations

from collections.abc import Callable, Sequence
from typing import NamedTuple

import torch
from torch import Tensor, nn
from torch.nn import functional as F

EPSILON = 1e-3  # of batch normalization
Layers = list[tuple[Tensor, Tensor]]  # weights `[critics, inputs, outputs]` and biases


class Statistics(NamedTuple):
    """The mean and variance `[critics, 1, features]` by which one batch normalization divides."""

    mean: Tensor
    variance: Tensor


class CategoricalCritics(nn.Module):
    """XQC's critics over the linear layers of an `ActorCritic`: BN, then (linear, BN, activation)*, then linear.

    The shifts of the hidden normalizations are the layers' biases. The running statistics are parameters that follow
    the batches' by `tracking_loss`, so that they are shared, stored and replayed as all weights are.
    """

    atoms: Tensor

    def __init__(self, layers: Layers, support: float, activation: Callable[[Tensor], Tensor]) -> None:
        """Initialize the given linear layers, and add their batch normalization."""
        super().__init__()
        shapes = [(len(w), 1, w.shape[1]) for w, _ in layers]
        self.shift = nn.Parameter(torch.zeros(shapes[0]))
        self.gains = nn.ParameterList(torch.ones(shape) for shape in shapes)
        self.means = nn.ParameterList(torch.zeros(shape) for shape in shapes)
        self.log_deviations = nn.ParameterList(torch.zeros(shape) for shape in shapes)
        self.register_buffer("atoms", torch.linspace(-support, support, layers[-1][0].shape[-1]), persistent=False)
        self.activation = activation
        with torch.no_grad():
            for w, b in layers:
                for matrix in w:
                    nn.init.orthogonal_(matrix)
                w.div_(w.norm(dim=1, keepdim=True))
                b.zero_()

    def logits(self, layers: Layers, inputs: Tensor, rows: slice) -> tuple[Tensor, list[Statistics]]:
        """The logits `[critics, rows, atoms]` under the statistics of the whole batch, and those statistics."""
        statistics, (weights, biases) = (
            [Statistics(*g.new_zeros(2, *g.shape)) for g in self.gains],
            zip(*layers, strict=True),
        )
        apart = [[p.unbind() for p in own] for own in zip(self.gains, (self.shift, *biases), weights, strict=False)]
        each = []
        for c in range(len(self.shift)):
            x = inputs
            for i, ((gain, shift, w), (mean, variance)) in enumerate(zip(apart, statistics, strict=True)):
                x = F.batch_norm(x, mean[c, 0], variance[c, 0], gain[c][0], shift[c][0], True, 1.0, EPSILON)
                x = self.activation(x) if i else x
                x = (x if i < len(apart) - 1 else x[rows]) @ w[c]
            each.append(x)
        return torch.stack(each).float() + biases[-1], statistics

    def fold_normalization(self, layers: Layers, statistics: Sequence[Statistics] | None) -> Layers:
        """Plain linear layers that include the normalizations by these statistics, or by the running ones."""
        if statistics is None:
            statistics = [Statistics(m, (2 * s).exp()) for m, s in zip(self.means, self.log_deviations, strict=True)]
        scales = [gain * (s.variance + EPSILON).rsqrt() for gain, s in zip(self.gains, statistics, strict=True)]
        hidden = zip(layers[:-1], statistics[1:], scales[1:], strict=True)
        (first, bias), *rest = [*((w * scale, b - s.mean * scale) for (w, b), s, scale in hidden), layers[-1]]
        return [
            (scales[0].transpose(1, 2) * first, bias + (self.shift - statistics[0].mean * scales[0]) @ first),
            *rest,
        ]

    def tracking_loss(self, statistics: Sequence[Statistics]) -> Tensor:
        """The squared distance of the running statistics from a batch's."""
        running = torch.cat([*self.means, *self.log_deviations], -1)
        wanted = [s.mean for s in statistics] + [(s.variance + 1e-6).log() / 2 for s in statistics]
        return (running - torch.cat(wanted, -1)).square().mean()
