"""The parameter store for a torch module in a training loop of the user's."""

from __future__ import annotations

import os
import tempfile
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path
from typing import Self

import numpy as np
import torch
from torch import Tensor, nn

from slipstream.errors import ArgumentError
from slipstream.rollout import Array
from slipstream.store.layout import Header, Layout, Snapshot
from slipstream.store.parameters import Store, create


class SharedWeights:
    """The versions of a module's float32 parameters and buffers, of which no reader ever sees a partial update.

    Pass it to other processes of the same machine as an argument. It lasts until its creator leaves its `with` block.
    """

    def __init__(self, module: nn.Module) -> None:
        """The module's present weights become version 0."""
        self._shapes = [tensor.shape for tensor in _list_tensors(module)]
        weights = self._flatten(module)
        layout = Layout(weights=len(weights), optimizer=(), moments=0, workers=1)
        self._segments = create(layout, weights, Path(tempfile.gettempdir()), "")
        self._path = self._segments[0].path
        self._creator = os.getpid()
        self._stores: dict[int, Store] = {}  # by process, as an inherited lock would exclude nobody

    def __getstate__(self) -> dict[str, object]:
        return vars(self) | {"_segments": [], "_stores": {}}

    def __enter__(self) -> Self:
        return self

    def __exit__(self, *_: object) -> None:
        if (store := self._stores.pop(os.getpid(), None)) is not None:
            store.close()
        if self._segments and os.getpid() == self._creator:
            self._segments.pop().close()
        self._path = ""

    def pull(self, module: nn.Module) -> int:
        """Copy the newest version into the module without a lock, and return its number."""
        store = self._open_store()
        snapshot = Snapshot(np.empty(store.layout.weights, np.float32), 0)
        version = store.read(snapshot)
        self._fill(module, snapshot.weights)
        return version

    def publish(self, module: nn.Module) -> int:
        """Make the module's weights the newest version, and return its number."""
        with self._open_store().update() as slot:
            slot.weights[:] = self._flatten(module)
            slot.numbers[Header.VERSION] += 1
            return slot.version

    @contextmanager
    def update(self, module: nn.Module) -> Iterator[None]:
        """Hold the lock, pull, and publish on leaving, so that several learners lose no update."""
        with self._open_store().update() as slot:
            self._fill(module, slot.weights)
            yield
            slot.weights[:] = self._flatten(module)
            slot.numbers[Header.VERSION] += 1

    def _open_store(self) -> Store:
        if not self._path:
            raise ArgumentError("these shared weights have been closed")
        if os.getpid() not in self._stores:
            self._stores[os.getpid()] = Store(self._path)
        return self._stores[os.getpid()]

    def _check_module(self, module: nn.Module) -> list[Tensor]:
        tensors = _list_tensors(module)
        if [tensor.shape for tensor in tensors] != self._shapes:
            raise ArgumentError("module: its parameters have other shapes than those that are shared")
        return tensors

    def _flatten(self, module: nn.Module) -> Array:
        return torch.cat([tensor.flatten().cpu() for tensor in self._check_module(module)]).numpy()

    def _fill(self, module: nn.Module, weights: Array) -> None:
        tensors = self._check_module(module)
        parts = torch.split(torch.from_numpy(weights), [tensor.numel() for tensor in tensors])
        for tensor, part in zip(tensors, parts, strict=True):
            tensor.copy_(part.view(tensor.shape))


def _list_tensors(module: nn.Module) -> list[Tensor]:
    """Integer buffers, such as the batch count of a batch normalization, stay each process's own."""
    tensors = [tensor for tensor in module.state_dict().values() if tensor.is_floating_point() or tensor.is_complex()]
    if {tensor.dtype for tensor in tensors} != {torch.float32}:
        raise ArgumentError("module: it must have parameters, and all of them must be float32")
    return tensors
