"""The sampling of `nets/distributions.py` in torch operations, which a module and an exported graph can hold."""

from __future__ import annotations

import torch
from torch import Tensor

from slipstream.nets.distributions import LOG_STD, MASKED, Head
from slipstream.policies.action_distribution import EPSILON

MARGIN = 1e-7  # of a uniform number from 0 and 1, where its Gumbel noise is infinite


def draw_numbers(head: Head, params: Tensor) -> Tensor:
    """Sample raw continuous actions."""
    mean, log_std = params.chunk(2, -1)
    noise = torch.randn_like(mean)
    if head.kind == "squashed":
        return torch.tanh(mean + log_std.clamp(*LOG_STD).exp() * noise)
    if head.kind == "noisy":
        return (torch.tanh(mean) + log_std.exp() * noise).clamp(-1, 1)
    return mean + log_std.exp() * noise


def draw_scores(head: Head, params: Tensor, mask: Tensor | None, by_value: bool) -> Tensor:
    """Return scores whose largest in each component is a sample of masked logits, or an epsilon-greedy choice."""
    uniform = torch.rand_like(params).clamp(MARGIN, 1 - MARGIN)
    if not by_value:
        return params - torch.log(-torch.log(uniform))
    if mask is not None:
        uniform = torch.where(mask, uniform, MASKED)
    parts = []
    for branch in head.branches:
        is_random = torch.rand_like(params[:, :1]) < EPSILON
        parts.append(torch.where(is_random, uniform[:, branch], params[:, branch]))
    return torch.cat(parts, -1)
