"""An actor with XQC's critics: batch normalization, weights of unit length, and a categorical distribution of returns.

The optimizer rescales each unit's incoming weights after every step; see `Layout.unit_columns`.
"""

from __future__ import annotations

from collections.abc import Sequence
from typing import Any, NamedTuple

import torch
from torch import Tensor, nn
from torch.nn import functional as F

from slipstream.nets.activations import IN_TORCH
from slipstream.nets.actor_critic import ActorCritic

EPSILON = 1e-3  # of batch normalization


class Statistics(NamedTuple):
    """The mean and variance `[critics, 1, features]` by which one batch normalization divides."""

    mean: Tensor
    variance: Tensor


class CategoricalActorCritic(ActorCritic):
    """Each critic is BN, then (linear, BN, activation) for each hidden layer, then linear.

    The shifts of the hidden normalizations are the layers' `biases`. The running statistics are parameters that follow
    the batches' by `tracking_loss`, so that they are shared, stored and replayed as all weights are.
    """

    def __init__(self, *arguments: Any, **options: Any) -> None:
        super().__init__(*arguments, **options)
        shapes = [(self.critics.count, 1, w.shape[1]) for w in self.weights]
        self.shift = nn.Parameter(torch.zeros(shapes[0]))
        self.gains = nn.ParameterList(torch.ones(shape) for shape in shapes)
        self.means = nn.ParameterList(torch.zeros(shape) for shape in shapes)
        self.log_deviations = nn.ParameterList(torch.zeros(shape) for shape in shapes)
        self.atoms = torch.linspace(-self.critics.support, self.critics.support, self.critics.quantiles)
        with torch.no_grad():
            for w, b in zip(self.weights, self.biases, strict=True):
                for matrix in w:
                    nn.init.orthogonal_(matrix)
                w.div_(w.norm(dim=1, keepdim=True))
                b.zero_()

    def logits(self, obs: Tensor, action: Tensor, rows: slice) -> tuple[Tensor, list[Statistics]]:
        """The logits `[critics, rows, atoms]` under the statistics of the whole batch, and those statistics."""
        found = [Statistics(*torch.zeros(2, *gain.shape)) for gain in self.gains]
        layers = [[p.unbind() for p in layer] for layer in zip(self.gains, self._shifts, self.weights, strict=True)]
        activation, each = IN_TORCH[self.net.activation], []
        with torch.autocast("cpu", torch.bfloat16, enabled=self.precision == "bfloat16"):
            inputs = self._inputs(obs, action, frozen=False)
            for c in range(self.critics.count):
                x = inputs
                for i, ((gain, shift, w), (mean, variance)) in enumerate(zip(layers, found, strict=True)):
                    x = F.batch_norm(x, mean[c, 0], variance[c, 0], gain[c][0], shift[c][0], True, 1.0, EPSILON)
                    x = activation(x) if i else x
                    x = (x if i < len(layers) - 1 else x[rows]) @ w[c]
                each.append(x)
        return torch.stack(each).float() + self.biases[-1], found

    @property
    def _shifts(self) -> list[Tensor]:
        return [self.shift, *list(self.biases)[:-1]]

    def critic_layers(self, statistics: Sequence[Statistics] | None = None) -> list[tuple[Tensor, Tensor]]:
        """Plain linear layers that include the normalizations by these statistics, or by the running ones."""
        if statistics is None:
            statistics = [Statistics(m, (2 * s).exp()) for m, s in zip(self.means, self.log_deviations, strict=True)]
        scales = [gain * (s.variance + EPSILON).rsqrt() for gain, s in zip(self.gains, statistics, strict=True)]
        shifts = [shift - s.mean * scale for shift, s, scale in zip(self._shifts, statistics, scales, strict=True)]
        weights = [w * scale for w, scale in zip(self.weights, scales[1:], strict=False)] + [self.weights[-1]]
        biases = [*shifts[1:], self.biases[-1]]
        biases[0], weights[0] = biases[0] + shifts[0] @ weights[0], scales[0].transpose(1, 2) * weights[0]
        return list(zip(weights, biases, strict=True))

    def q_values(
        self, obs: Tensor, action: Tensor, frozen: bool = False, statistics: Sequence[Statistics] | None = None
    ) -> Tensor:
        """The expected returns `[critics, N, 1]` under fixed statistics; `frozen`: the critics are constants."""
        with torch.set_grad_enabled(torch.is_grad_enabled() and not frozen):
            layers = [(w.detach(), b.detach()) if frozen else (w, b) for w, b in self.critic_layers(statistics)]
        with self._half(obs):
            x = self._inputs(obs, action, frozen).expand(self.critics.count, -1, -1)
            for i, (w, b) in enumerate(layers):
                x = torch.baddbmm(b, IN_TORCH[self.net.activation](x) if i else x, w)
        return x.float().softmax(-1) @ self.atoms[:, None]

    def tracking_loss(self, statistics: Sequence[Statistics]) -> Tensor:
        """The squared distance of the running statistics from a batch's."""
        running = torch.cat([*self.means, *self.log_deviations], -1)
        wanted = [s.mean for s in statistics] + [(s.variance + 1e-6).log() / 2 for s in statistics]
        return (running - torch.cat(wanted, -1)).square().mean()
