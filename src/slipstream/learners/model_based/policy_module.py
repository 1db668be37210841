"""The policy as a torch module, for exports."""

from __future__ import annotations

import torch
from torch import Tensor, nn

from slipstream.nets.skip_mlp import SkipMLP, apply_layers


class PolicyModule(nn.Module):
    """The twin of `PolicyNetwork`."""

    state_size = 0

    def __init__(self, sizes: SkipMLP) -> None:
        super().__init__()
        self.sizes = sizes
        self.mlp = nn.Parameter(torch.zeros(sizes.size))
        self.mean = nn.Parameter(torch.zeros(sizes.inputs))
        self.scale = nn.Parameter(torch.ones(sizes.inputs))
        self.centre = nn.Parameter(torch.zeros(sizes.outputs))
        self.limit = nn.Parameter(torch.ones(sizes.outputs))
        self.log_std = nn.Parameter(torch.zeros(sizes.outputs))

    def forward(self, obs: Tensor, state: Tensor, starts: Tensor) -> tuple[tuple[Tensor, Tensor], Tensor]:
        """Compute the distribution parameters of `[T, B, ...]`; the values are 0."""
        x = (obs.flatten(2) - self.mean) / self.scale
        means = self.centre + self.limit * apply_layers(self.sizes.view_layers(self.mlp), torch.tanh, x).tanh()
        parameters = torch.cat([means, self.log_std.expand_as(means)], -1)
        return (parameters, torch.zeros_like(means[..., 0])), state
