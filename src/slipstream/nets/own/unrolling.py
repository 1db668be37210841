"""Computes a rollout in one call of a recurrent module of the user's.

The module gets all timesteps as one batch, and its cells take that batch apart again. So its other layers, such as
convolutions, run once rather than once for each timestep. That is exact only if the state goes nowhere but into the
cells, which `examination.py` checks.
"""

from __future__ import annotations

from collections.abc import Iterator
from contextlib import contextmanager
from functools import partial
from typing import Any

import torch
from torch import Tensor, nn

from slipstream.nets import compiled_lstm
from slipstream.nets.own.form import list_outputs
from slipstream.nets.own.inputs import list_recurrent_modules, pack_state
from slipstream.nets.transfers import move


@contextmanager
def unroll_cells(module: nn.Module, states: list[list[Tensor]], starts: Tensor, in_kernels: bool) -> Iterator[None]:
    """Let each cell run through the timesteps of `starts [T, B]`, from its own of the `states`."""
    cells = list_recurrent_modules(module)
    for cell, state in zip(cells, states, strict=True):
        vars(cell)["forward"] = partial(_unroll, cell, state, starts, in_kernels)
    try:
        yield
    finally:
        for cell in cells:
            del vars(cell)["forward"]


def _unroll(cell: Any, state: list[Tensor], starts: Tensor, in_kernels: bool, x: Tensor, hx: object = None) -> Any:
    steps = x.reshape(*starts.shape, -1)
    if in_kernels and type(cell) is nn.LSTMCell and cell.bias and x.is_cpu and x.dtype == torch.float32:
        hidden = compiled_lstm.learn(cell, steps, torch.cat(state, 1), starts).flatten(0, 1)  # type: ignore[arg-type]
        return hidden, hidden  # a module that reads the cell values fails the check
    is_cell = isinstance(cell, nn.RNNCellBase)
    outputs, history = [], []
    for step, is_start in zip(steps, move(starts, x.device), strict=True):
        state = [torch.where(is_start.unsqueeze(-1), 0.0, part) for part in state]
        given = step if is_cell else step.unsqueeze(int(cell.batch_first))
        results = list_outputs(type(cell).forward(cell, given, pack_state(state)))
        state = results if is_cell else results[1:]
        outputs.append(results[0])
        history.append(state)
    states = pack_state([torch.cat(parts, -2) for parts in zip(*history, strict=True)])
    return states if is_cell else (torch.cat(outputs, int(not cell.batch_first)), states)
