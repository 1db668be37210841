"""Computes a rollout in one call of a recurrent module of the user's.

The module gets all timesteps as one batch, and its cells take that batch apart again. So its other layers, such as
convolutions, run once rather than once for each timestep. That is exact only if the state goes nowhere but into the
cells, which `examination.py` checks.
"""

from __future__ import annotations

from collections.abc import Iterator
from contextlib import AbstractContextManager, contextmanager
from functools import partial
from typing import Any

import torch
from torch import Tensor, nn

from slipstream.nets import compiled_lstm
from slipstream.nets.cores import LSTM
from slipstream.nets.own.inputs import StateShape, count_state, list_recurrent_modules, pack_state, split_state

LSTMS = nn.LSTMCell | nn.LSTM
GRUS = nn.GRUCell | nn.GRU
STAYS_IN_TORCH = "_slipstream_stays_in_torch"


def keep_grus_in_torch(module: nn.Module) -> None:
    """Keep the kernels from computing the module's GRUs, for the replay of a recording that torch computed."""
    for cell in module.modules():
        if isinstance(cell, GRUS):
            vars(cell)[STAYS_IN_TORCH] = True


def _is_plain(cell: Any) -> bool:
    return isinstance(cell, LSTMS | GRUS) and cell.bias and len([*cell.parameters()]) == 4


def has_plain_cells(module: nn.Module) -> bool:
    """Tell whether each cell is one layer of an LSTM or a GRU, which can be unrolled with `starts` on a device."""
    return all(map(_is_plain, list_recurrent_modules(module)))


class Unrolled(LSTM):
    """Any cell or recurrent layer, with the resets of `cores.LSTM`. It computes only the outputs of its last layer."""

    cell: Any

    def __init__(self, cell: Any, shapes: list[StateShape], in_kernels: bool) -> None:
        nn.Module.__init__(self)
        self.cell = cell
        self.shapes = shapes
        if in_kernels and _is_plain(cell) and STAYS_IN_TORCH not in vars(cell):
            self.accelerator = compiled_lstm.run_lstm

    def _run(self, x: Tensor, state: Tensor) -> tuple[Tensor, Tensor]:
        cell, (parts,) = self.cell, split_state(state, [self.shapes])
        if isinstance(cell, nn.RNNBase):
            axis = int(cell.batch_first)
            return type(cell).forward(cell, x.transpose(0, axis), pack_state(parts))[0].transpose(0, axis), state
        if isinstance(cell, nn.RNNCell):
            run_layer = getattr(torch, f"rnn_{cell.nonlinearity}")
        else:
            run_layer = torch.lstm if isinstance(cell, nn.LSTMCell) else torch.gru
        before = pack_state([part[None] for part in parts])
        return run_layer(x, before, [*cell.parameters()], cell.bias, 1, 0.0, True, False, False)[0], state

    def make_forward(self, state: Tensor, starts: Tensor) -> Any:
        """Make what replaces the cell's `forward`. A module that reads more than its outputs fails the check."""

        def forward(x: Tensor, hx: object = None) -> Any:
            rows = self(x.reshape(*starts.shape, -1), state, starts, carry=False)[0].flatten(0, 1)
            after = pack_state([rows.expand(layers, -1, -1) if layers else rows for layers, _ in self.shapes])
            return (rows.reshape(*x.shape[:-1], -1), after) if isinstance(self.cell, nn.RNNBase) else after

        return forward


@contextmanager
def _replace_forwards(forwards: dict[nn.Module, Any]) -> Iterator[None]:
    for cell, forward in forwards.items():
        vars(cell)["forward"] = forward
    try:
        yield
    finally:
        for cell in forwards:
            del vars(cell)["forward"]


def unroll_cells(
    module: nn.Module, shapes: list[list[StateShape]], state: Tensor, starts: Tensor, in_kernels: bool
) -> AbstractContextManager[None]:
    """Let each cell run through the timesteps of `starts [T, B]`, from its part of the `state [B, S]`."""
    parts = torch.split(state, [sum(map(count_state, own)) for own in shapes], 1)
    each = zip(list_recurrent_modules(module), shapes, parts, strict=True)
    return _replace_forwards(
        {cell: Unrolled(cell, own, in_kernels).make_forward(part, starts) for cell, own, part in each}
    )


def _step_in_kernels(cell: Any, input: Tensor, hx: tuple[Tensor, Tensor] | None = None) -> Any:
    if hx is None or input.dim() != 2 or input.dtype != torch.float32:
        return nn.LSTMCell.forward(cell, input, hx)
    _, state = compiled_lstm.act(cell, input[None], torch.cat(hx, 1), torch.zeros(1, len(input), dtype=torch.bool))
    return state.chunk(2, 1)


def act_in_kernels(module: nn.Module) -> AbstractContextManager[None]:
    """Let the kernels compute one step of each LSTM cell, which is faster for a few rows."""
    cells = [each for each in module.modules() if type(each) is nn.LSTMCell and len([*each.parameters()]) == 4]
    return _replace_forwards({cell: partial(_step_in_kernels, cell) for cell in cells})
