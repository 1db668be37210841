"""All that a batch of rollouts needs besides its frames, in one block of memory that goes up in one copy."""

from __future__ import annotations

from dataclasses import replace
from typing import Any

import numpy as np
import torch

from slipstream.experience.rollout_queue import count_array_bytes, get_column_axis, view_arrays, widen_shapes
from slipstream.rollout import Array, Rollout, Shapes
from slipstream.workers.device.graphs import MAX_NUMBERS
from slipstream.workers.device.lanes import Lane, view_tensors
from slipstream.workers.device.versions import SLOTS


class Staging:
    """A block on the device, and one on the host for each batch that may be on its way.

    Besides the arrays of a rollout, whose `obs` has only the last frames, a block has:
        cells, kept: the cell of each column's frames, and the one that gets a copy for replay.
        places: the rows of the frames of each observation.
        statistics: the mean and the scale of the observations, if the device normalizes them.
        rate, taus: the learning rate, and the Polyak coefficient of each update.
        numbers: see `Graphs.numbers`.
        slot: of `Versions`, and of the reports.
    """

    def __init__(self, lane: Lane, rollout: Shapes, rollouts: int, statistics: tuple[int, ...], updates: int) -> None:
        """A batch has so many `rollouts`, each with the arrays of `rollout`."""
        self.lane = lane
        (rows, *frames), dtype = rollout["obs"]
        self.fields = widen_shapes(rollout | {"obs": ((1, *frames), dtype)}, rollouts)
        steps, columns = self.fields["reward"][0]
        self.stack = rows - steps
        real, whole = np.dtype(np.float32), np.dtype(np.int64)
        self.fields["weight"] = (steps, columns), real
        shapes: Shapes = self.fields | {
            "waits": ((steps, columns), np.dtype(bool)),
            "cells": ((columns,), whole),
            "kept": ((columns,), whole),
            "places": ((steps + 1, columns, self.stack), whole),
            "statistics": (statistics, real),
            "rate": ((1,), real),
            "taus": ((updates,), real),
            "numbers": ((MAX_NUMBERS,), real),
            "slot": ((1,), whole),
        }
        size = count_array_bytes(shapes)
        self.blocks = [lane.allocate_host(size, dtype=torch.uint8) for _ in range(SLOTS)]
        self.arrays = [view_arrays(block.numpy(), 0, shapes) for block in self.blocks]
        self.block = torch.zeros(size, dtype=torch.uint8, device=lane.device)
        self.tensors = view_tensors(self.block, shapes)

    def write_rollout(self, slot: int, batch: Rollout, cells: Array) -> Rollout:
        """Write a batch into a block of the host, and return it as it lies there: a short one with invalid columns."""
        arrays = self.arrays[slot]
        if len(cells) < len(arrays["cells"]):
            self.blocks[slot].zero_()
            arrays["starts"][:] = True
        for name in self.fields:
            source = vars(batch)[name]
            columns = arrays[name][: len(cells)] if get_column_axis(name) == 0 else arrays[name][:, : len(cells)]
            columns[:] = 1 if source is None else source  # every action is allowed, and every step has the same weight
        written: Any = {name: arrays[name] for name in self.fields}
        rollout = replace(batch, **written, stack=self.stack)
        arrays["cells"][: len(cells)] = cells
        arrays["kept"][:] = 0
        arrays["slot"][:] = slot
        arrays["places"][:] = rollout.frames() + (len(rollout.reward) + self.stack) * arrays["cells"][:, None]
        arrays["waits"][:] = ~(rollout.valid | rollout.starts[1:])
        return rollout

    def upload(self, slot: int) -> None:
        """Enqueue the copy of a block of the host."""
        self.lane.copy(self.block, self.blocks[slot])
