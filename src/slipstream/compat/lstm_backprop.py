"""An LSTM over whole rollouts with a hand-written backward pass, in NumPy, for runs of formats 2 and 3.

torch's LSTM cannot reset its state within a sequence, so it needs one call per episode fragment; this one takes half
the time when episodes are short. Arrays are `[T, units, B]`, which is faster for small batches.
"""

from __future__ import annotations

from typing import Any, NamedTuple, cast

import numpy as np
import torch
from torch import Tensor, nn

from slipstream.nets import blas
from slipstream.rollout import Array

LARGE_LSTM_UNITS = 128  # units from which it learns every rollout, not only those within which an episode begins


class SavedActivations(NamedTuple):
    """The activations that the backward pass needs."""

    rows: Array
    """Inputs `[T * B, F]`."""
    gates: Array
    """Input, forget, new values, output, one below the other, as they were applied: `[T, 4 H, B]`."""
    hidden: Array
    """Outputs before each step, 0 where an episode starts: `[T, H, B]`."""
    cell: Array
    """Cells, likewise."""
    squashed: Array
    """tanh of the cells after each step."""


def run(x: Tensor, state: Tensor, starts: Tensor, weights: list[Array]) -> tuple[Array, Array, SavedActivations]:
    """Outputs `[T, H, B]` and cells `[H, B]` after the last step, and what `slopes` needs.

    Args:
        x: `[T, B, F]`.
        state: `[B, 2 H]`, outputs and cells before the first step.
        starts: bool `[T, B]`.
        weights: the parameters of an nn.LSTM of one layer, in its order.
    """
    blas.warm_up()
    w_in, w_rec, b_in, b_rec = weights
    (T, B, _), H = x.shape, w_rec.shape[1]
    rows = x.reshape(T * B, -1).numpy()
    gates = w_in @ rows.T
    gates += (b_in + b_rec)[:, None]
    gates = np.ascontiguousarray(gates.reshape(4 * H, T, B).swapaxes(0, 1))
    seen = SavedActivations(rows, gates, *(np.empty((T, H, B), np.float32) for _ in range(3)))
    outputs = np.empty((T, H, B), np.float32)
    restarted: Array = starts.numpy()
    h, c = np.split(state.numpy().T, 2)
    begins = np.any(restarted, 1).tolist()
    # a sigmoid of x is (1 + tanh(x / 2)) / 2
    half = np.repeat(np.array([0.5, 0.5, 1, 0.5], np.float32), H * B).reshape(4 * H, B)
    rest = 1 - half
    for t in range(T):
        before, cell, gate = seen.hidden[t], seen.cell[t], gates[t]
        before[:], cell[:] = h, c
        if begins[t]:
            before[:, restarted[t]] = cell[:, restarted[t]] = 0
        gate += w_rec @ before
        gate *= half
        np.tanh(gate, out=gate)
        gate *= half
        gate += rest
        c = gate[H : 2 * H] * cell
        c += gate[:H] * gate[2 * H : 3 * H]
        h = np.multiply(gate[3 * H :], np.tanh(c, out=seen.squashed[t]), out=outputs[t])
    return outputs, c, seen


def compute_gate_gradients(grad: Array, seen: SavedActivations, starts: Array, w_rec: Array) -> Array:
    """The gradient of the gates' pre-activations `[4 H, T * B]`, from that of the outputs `[T, H, B]`."""
    T, H, B = grad.shape
    i, f, new, out = seen.gates.reshape(T, 4, H, B).swapaxes(0, 1)
    through = out * (1 - seen.squashed**2)  # from an output to its cell
    by_cell = np.stack([new * i * (1 - i), seen.cell * f * (1 - f), i * (1 - new * new)], 1)
    by_output = seen.squashed * out * (1 - out)
    by_gates = np.empty((T, 4, H, B), np.float32)
    begins, back = np.any(starts, 1).tolist(), w_rec.T
    hidden, cell = np.zeros((2, H, B), np.float32)
    for t in range(T - 1, -1, -1):
        hidden += grad[t]
        cell += hidden * through[t]
        np.multiply(by_cell[t], cell, out=by_gates[t, :3])
        np.multiply(by_output[t], hidden, out=by_gates[t, 3])
        hidden = back @ by_gates[t].reshape(4 * H, B)
        cell *= f[t]
        if begins[t]:
            hidden[:, starts[t]] = cell[:, starts[t]] = 0
    return by_gates.reshape(T, 4 * H, B).swapaxes(0, 1).reshape(4 * H, T * B)


class BackpropRecurrence(torch.autograd.Function):
    """`(x, state, starts, *weights) -> outputs [T, B, H]`, which can be differentiated by x and the weights."""

    @staticmethod
    def forward(ctx: Any, x: Tensor, state: Tensor, starts: Tensor, *weights: Tensor) -> Tensor:
        """See `run`."""
        ctx.weights = [w.detach().numpy() for w in weights]
        outputs, _, ctx.seen = run(x.detach(), state.detach(), starts, ctx.weights)
        ctx.starts = starts.numpy()
        return torch.from_numpy(outputs.swapaxes(1, 2).copy())

    @staticmethod
    @torch.autograd.function.once_differentiable  # type: ignore[untyped-decorator]
    def backward(ctx: Any, grad: Tensor) -> tuple[Tensor | None, ...]:
        """See `compute_gate_gradients`."""
        seen, (w_in, w_rec, *_) = ctx.seen, ctx.weights
        by_gates = compute_gate_gradients(np.ascontiguousarray(grad.numpy().swapaxes(1, 2)), seen, ctx.starts, w_rec)
        T, H, B = seen.hidden.shape
        x = torch.from_numpy((by_gates.T @ w_in).reshape(T, B, -1)) if ctx.needs_input_grad[0] else None
        before = seen.hidden.swapaxes(1, 2).reshape(T * B, H)
        bias = torch.from_numpy(by_gates.sum(1))
        return x, None, None, torch.from_numpy(by_gates @ seen.rows), torch.from_numpy(by_gates @ before), bias, bias


def learn(cell: nn.LSTM, x: Tensor, state: Tensor, starts: Tensor) -> Tensor:
    """Outputs `[T, B, H]` of a rollout, for autograd."""
    return cast(Tensor, cast(Any, BackpropRecurrence).apply(x, state, starts, *cell.parameters()))


def act(cell: nn.LSTM, x: Tensor, state: Tensor, starts: Tensor) -> tuple[Tensor, Tensor]:
    """Outputs `[T, B, H]` and the state `[B, 2 H]` after the last step, where nothing is learned."""
    outputs, c, _ = run(x, state, starts, [w.numpy() for w in cell.parameters()])
    return torch.from_numpy(outputs.swapaxes(1, 2).copy()), torch.from_numpy(np.concatenate([outputs[-1], c]).T.copy())


def run_lstm(cell: nn.LSTM, x: Tensor, state: Tensor, starts: Tensor, carry: bool) -> tuple[Tensor, Tensor] | None:
    """Compute an LSTM as a `cores.Accelerator`."""
    if not carry:
        return (
            (learn(cell, x, state, starts), state) if starts[1:].any() or cell.hidden_size >= LARGE_LSTM_UNITS else None
        )
    return None if torch.is_grad_enabled() else act(cell, x, state, starts)
