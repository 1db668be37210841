"""The kernels' LSTM or GRU as one operation of autograd.

torch's cannot reset their state within a sequence, so they need a call for each length of episode fragments.
"""

from __future__ import annotations

from typing import Any, cast

import numpy as np
import torch
from torch import Tensor, nn

from slipstream.nets.kernels import gru, library, lstm
from slipstream.rollout import Array


def _forward(
    weights: list[Tensor], x: Tensor, state: Tensor, starts: Tensor, keep: bool
) -> tuple[lstm.CompiledCore, Tensor, Array]:
    kernels = library.get_library()
    assert kernels is not None
    gates, size = weights[1].shape
    core = (lstm.CompiledLSTM if gates == 4 * size else gru.CompiledGRU)(kernels, [w.detach().numpy() for w in weights])
    rows = x.detach().flatten(0, 1).contiguous().numpy()
    outputs, after = core.forward(rows, state.detach().numpy(), starts.numpy(), keep)
    return core, torch.from_numpy(outputs.reshape(*starts.shape, -1)), after


class Recurrence(torch.autograd.Function):
    """`(x, state, starts, *weights) -> outputs [T, B, H]`, differentiable with respect to x and the weights."""

    @staticmethod
    def forward(ctx: Any, x: Tensor, state: Tensor, starts: Tensor, *weights: Tensor) -> Tensor:
        """Compute the outputs, and keep what the backward pass needs."""
        ctx.core, outputs, _ = _forward(list(weights), x, state, starts, keep=True)
        return outputs

    @staticmethod
    @torch.autograd.function.once_differentiable  # type: ignore[untyped-decorator]
    def backward(ctx: Any, grad: Tensor) -> tuple[Tensor | None, ...]:
        """The gradients. The kernels overwrite the gates and `grad`, and a graph may be differentiated again."""
        core: lstm.CompiledCore = ctx.core
        kept = core.kept
        core.kept = *kept[:3], *(each.copy() for each in kept[3:])
        core.grads = [np.empty_like(w) for w in (core.w_in, core.w_rec, core.b_in, core.b_rec)]
        by_inputs = core.backward(np.array(grad.flatten(0, 1).numpy(), order="C"))
        core.kept = kept
        return torch.from_numpy(by_inputs).view(*grad.shape[:2], -1), None, None, *map(torch.from_numpy, core.grads)


def learn(cell: nn.LSTM, x: Tensor, state: Tensor, starts: Tensor) -> Tensor:
    """Outputs `[T, B, H]` of a rollout, for autograd."""
    return cast(Tensor, cast(Any, Recurrence).apply(x, state, starts, *cell.parameters()))


def act(cell: nn.LSTM, x: Tensor, state: Tensor, starts: Tensor) -> tuple[Tensor, Tensor]:
    """Outputs `[T, B, H]` and the state `[B, S]` after the last step, without gradients."""
    _, outputs, after = _forward(list(cell.parameters()), x, state, starts, keep=False)
    return outputs, torch.from_numpy(after)


def run_lstm(cell: nn.LSTM, x: Tensor, state: Tensor, starts: Tensor, carry: bool) -> tuple[Tensor, Tensor] | None:
    """Compute an LSTM or a GRU as a `cores.Accelerator`."""
    if not carry:
        return learn(cell, x, state, starts), state
    return None if torch.is_grad_enabled() else act(cell, x, state, starts)
