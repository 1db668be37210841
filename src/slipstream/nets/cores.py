"""Recurrent cores between torso and heads, over `[T, B, F]` with a hidden state `[B, S]` and `starts [T, B]`.

`core(x, state, starts, carry) -> (features [T, B, out_features], state)`. The state is zeroed at an episode's start, in
acting and learning. With `carry=False`, as in learning, the input state is returned and episodes are computed in
parallel. `starts` is on the CPU, unless the call may be captured as a graph, which cannot branch on it.
"""

from __future__ import annotations

import functools
import math
from collections.abc import Callable
from itertools import pairwise

import numpy as np
import torch
from torch import Tensor, nn

from slipstream.nets.transfers import move, upload
from slipstream.nets.user_modules.torch_defaults import use_float32
from slipstream.twins import compiled_twin

# Computes what `LSTM.forward` returns by other means, or returns None to leave that to torch.
Accelerator = Callable[[nn.LSTM, Tensor, Tensor, Tensor, bool], tuple[Tensor, Tensor] | None]


@functools.cache
def _has_bfloat16_lstm() -> bool:
    """Whether an LSTM can be trained under CPU autocast: not in torch 2.4 on a CPU without bfloat16."""
    with use_float32(), torch.random.fork_rng([]), torch.enable_grad(), torch.autocast("cpu", torch.bfloat16):
        try:
            nn.LSTM(1, 1)(torch.zeros(1, 1, 1, dtype=torch.bfloat16), (torch.zeros(1, 1, 1),) * 2)
        except RuntimeError:
            return False
    return True


class LSTM(nn.Module):
    """Long short-term memory (Hochreiter and Schmidhuber 1997)."""

    accelerator: Accelerator | None = None  # for float32 on a CPU; the assembly sets it

    def __init__(self, features: int, size: int) -> None:
        super().__init__()
        self.cell = nn.LSTM(features, size)
        self.size = self.out_features = size
        self.state_size = 2 * size  # hidden and cell values side by side

    @compiled_twin("nets/kernels/lstm.py")
    def forward(self, x: Tensor, state: Tensor, starts: Tensor, carry: bool = True) -> tuple[Tensor, Tensor]:
        """Outputs `[T, B, size]` and the state after the last step."""
        if not starts.is_cpu:
            return self._run_steps(x, state, starts)
        inside = len(starts) > 1 and bool(starts[1:].any())
        plain = x.device.type == "cpu" and x.dtype == torch.float32
        if plain and self.accelerator and (result := self.accelerator(self.cell, x, state, starts, carry)):
            return result
        if inside and not carry:
            return self._unroll_episodes(x, state, starts), state
        # One call of the cell for each span without an episode start.
        cuts = [0, *(t for t in range(1, len(x)) if inside and bool(starts[t].any())), len(x)]
        outputs = []
        for begin, end in pairwise(cuts):
            # Select rather than multiply: a NaN in an old state must not survive an episode's start.
            state = torch.where(move(starts[begin], x.device).unsqueeze(-1), 0.0, state)
            out, state = self._run(x[begin:end], state)
            outputs.append(out)
        return outputs[0] if len(outputs) == 1 else torch.cat(outputs), state

    def _run_steps(self, x: Tensor, state: Tensor, starts: Tensor) -> tuple[Tensor, Tensor]:
        """Run one layer of an LSTM or a GRU step by step, with operations that do not depend on `starts`."""
        of_inputs: Tensor
        of_inputs, *others = self.cell.parameters()
        if len(x) > 1:  # one product serves all timesteps, and torch's fused cell then gets it through the identity
            x = x @ of_inputs.T
            of_inputs = torch.eye(len(of_inputs), dtype=x.dtype, device=x.device)
        parts = torch.split(state, others[0].shape[1], 1)
        outputs = []
        for inputs, is_first in zip(x.unbind(), starts.unsqueeze(-1).unbind(), strict=True):
            before = [torch.where(is_first, 0.0, part) for part in parts]
            if len(parts) == 2:
                parts = torch.lstm_cell(inputs, before, of_inputs, *others)
            else:
                parts = (torch.gru_cell(inputs, before[0], of_inputs, *others),)
            outputs.append(parts[0])
        return torch.stack(outputs), torch.cat(parts, 1)

    def _run(self, x: Tensor, state: Tensor) -> tuple[Tensor, Tensor]:
        h, c = (part.unsqueeze(0).contiguous() for part in state.chunk(2, -1))
        if x.device.type == "cpu" and torch.is_autocast_enabled("cpu") and not _has_bfloat16_lstm():
            with torch.autocast("cpu", enabled=False):
                out, (h, c) = self.cell(x.float(), (h.float(), c.float()))
        else:
            out, (h, c) = self.cell(x, (h, c))
        return out, torch.cat([h[0], c[0]], -1)

    def _unroll_episodes(self, x: Tensor, state: Tensor, starts: Tensor) -> Tensor:
        """Compute each episode fragment as its own column, batching fragments of similar length.

        A call of the cell costs mostly overhead, and frequent episode starts would otherwise need up to T calls.
        Shorter columns are padded.
        """
        T, B = x.shape[:2]
        first = starts.numpy().T.copy()
        fresh = first[:, 0].copy()
        first[:, 0] = True
        column, begin = np.nonzero(first)  # in order of time within a column
        end = np.append(begin[1:], T)
        end[np.flatnonzero(np.append(column[1:] != column[:-1], True))] = T
        length = end - begin
        group = np.ceil(np.log2(length)).astype(np.int64)
        zero = (begin > 0) | fresh[column]
        flat, place = x.reshape(T * B, -1), np.zeros((T, B), np.int64)
        outputs, taken = [], 0
        for g in np.unique(group):
            chosen = np.flatnonzero(group == g)
            longest, wide = int(length[chosen].max()), len(chosen)
            rows = begin[chosen] + np.arange(longest)[:, None]  # [longest, wide]
            at = taken + np.arange(longest)[:, None] * wide + np.arange(wide)
            read = rows < end[chosen]
            place[rows[read], np.broadcast_to(column[chosen], rows.shape)[read]] = at[read]
            index = np.minimum(rows, T - 1) * B + column[chosen]
            restarted = upload(zero[chosen], x.device).unsqueeze(-1)
            opening = torch.where(restarted, 0.0, state[upload(column[chosen], x.device)])
            out, _ = self._run(flat[upload(index.reshape(-1), x.device)].view(longest, wide, -1), opening)
            outputs.append(out.reshape(longest * wide, -1))
            taken += longest * wide
        return torch.cat(outputs)[upload(place.reshape(-1), x.device)].view(T, B, -1)


class Attention(nn.Module):
    """An LSTM whose outputs attend to those of the last `window` steps of the same episode.

    y_t = h_t + W_o softmax(q_t K / sqrt(d) + b) V (Vaswani et al. 2017, eq. 1) with layer-normalized h for q, K and V,
    and a learned bias b of each head for each distance in time (Raffel et al. 2020, sec. 2.1). The state holds the
    LSTM's own, the last `window - 1` outputs, and how many of them belong to this episode.
    """

    def __init__(self, features: int, size: int, window: int, heads: int) -> None:
        super().__init__()
        self.lstm = LSTM(features, size)
        self.norm = nn.LayerNorm(size)
        self.qkv = nn.Linear(size, 3 * size)
        self.out = nn.Linear(size, size)
        self.distance = nn.Parameter(torch.zeros(heads, window))  # the last entry is the step itself
        self.size, self.window, self.heads, self.out_features = size, window, heads, size
        self.state_size = self.lstm.state_size + (window - 1) * size + 1

    def forward(self, x: Tensor, state: Tensor, starts: Tensor, carry: bool = True) -> tuple[Tensor, Tensor]:
        """Outputs `[T, B, size]` and the state after the last step."""
        T, B, W = len(x), x.shape[1], self.window
        n = self.lstm.state_size
        own, seen, held = state[:, :n], state[:, n:-1], state[:, -1:]
        h, own = self.lstm(x, own, starts, carry)
        before, past = (
            self._count_visible_steps(held[:, 0], move(starts, x.device)),
            seen.view(B, W - 1, self.size).transpose(0, 1),
        )
        known = torch.arange(W - 1, 0, -1, device=x.device).unsqueeze(-1) <= held[:, 0].nan_to_num()
        past = torch.where(known.unsqueeze(-1), past, 0.0)
        line = torch.cat([past, h])  # [W - 1 + T, B, size]
        q, k, v = self.qkv(self.norm(line)).chunk(3, -1)
        d = self.size // self.heads
        q = q[W - 1 :].reshape(T, B, self.heads, d)
        k, v = (part.unfold(0, W, 1).reshape(T, B, self.heads, d, W) for part in (k, v))
        score = torch.einsum("tbhd,tbhdw->tbhw", q, k) / math.sqrt(d) + self.distance
        far = torch.arange(W - 1, -1, -1, device=x.device)  # steps back of each place in the window
        score = score.masked_fill((far > before.unsqueeze(-1)).unsqueeze(2), -math.inf)
        mixed = torch.einsum("tbhw,tbhdw->tbhd", score.softmax(-1), v).reshape(T, B, self.size)
        y = h + self.out(mixed)
        if not carry:
            return y, state
        held = (before[-1] + 1).clamp(max=W - 1).unsqueeze(-1).float()
        mine = far[1:].unsqueeze(-1) <= before[-1]  # the rest is another episode's
        kept = torch.where(mine.unsqueeze(-1), line[T:], 0.0).transpose(0, 1).reshape(B, (W - 1) * self.size)
        return y, torch.cat([own, kept, held], -1)

    def _count_visible_steps(self, held: Tensor, starts: Tensor) -> Tensor:
        """Steps of the same episode before each one that it may look back to, `[T, B]`, at most `window - 1`."""
        row = torch.arange(len(starts), device=starts.device).unsqueeze(-1)
        last = torch.where(starts, row, -1)
        if len(starts) > 1:
            last = last.cummax(0).values
        count = torch.where(last >= 0, row - last, held.nan_to_num().long() + row)
        return count.clamp(max=self.window - 1)
