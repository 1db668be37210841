"""The parameter store for a torch module in a training loop of the user's."""

from __future__ import annotations

import os
import secrets
import tempfile
import threading
import weakref
from collections.abc import Iterator
from contextlib import contextmanager, suppress
from pathlib import Path
from typing import Self

import numpy as np
import torch
from torch import Tensor, nn

from slipstream.errors import ArgumentError, ConfigError
from slipstream.rollout import Array
from slipstream.store.layout import Header, Layout, Slot, Snapshot
from slipstream.store.parameters import Store, create


class SharedWeights:
    """The versions of a module's float32 parameters and buffers, of which no reader ever sees a partial update.

    Pass it to other processes of the same machine as an argument. It lasts until its creator leaves its `with` block.
    """

    def __init__(self, module: nn.Module) -> None:
        """The module's present weights become version 0."""
        self._shapes = {name: tensor.shape for name, tensor in _name_tensors(module).items()}
        weights = self._flatten(module)
        # A later store may get the same path, so each has a random number in the place of its statistics.
        self._identity = float(secrets.randbits(53))
        layout = Layout(weights=len(weights), optimizer=(), moments=1, workers=1)
        self._segments = create(layout, weights, Path(tempfile.gettempdir()), "", np.array([self._identity]))
        self._path = self._segments[0].path
        self._creator = os.getpid()
        self._stores: dict[int, Store] = {}  # by process, as an inherited lock would exclude nobody
        self._writer = (0, 0)  # the process and the thread that hold the lock through this object

    def __getstate__(self) -> dict[str, object]:
        return vars(self) | {"_segments": [], "_stores": {}}

    def __enter__(self) -> Self:
        return self

    def __exit__(self, *_: object) -> None:
        self._stores.clear()
        if self._segments and os.getpid() == self._creator:
            self._segments.pop().close()
        self._path = ""

    def pull(self, module: nn.Module) -> int:
        """Copy the newest version into the module without a lock, and return its number."""
        store = self._open_store()
        snapshot = Snapshot(np.empty(store.layout.weights, np.float32), store.layout.moments)
        version = store.read(snapshot)
        self._fill(module, snapshot.weights)
        return version

    def publish(self, module: nn.Module) -> int:
        """Make the module's weights the newest version, and return its number."""
        with self._write(module) as slot:
            return slot.version + 1

    @contextmanager
    def update(self, module: nn.Module) -> Iterator[None]:
        """Hold the lock, pull, and publish on leaving, so that several learners lose no update."""
        with self._write(module) as slot:
            self._fill(module, slot.weights)
            yield

    @contextmanager
    def _write(self, module: nn.Module) -> Iterator[Slot]:
        writer = os.getpid(), threading.get_ident()
        if self._writer == writer:
            raise ArgumentError("update: it holds the lock and publishes at its end, so nothing may publish within it")
        with self._open_store().update() as slot:
            self._writer = writer
            try:
                yield slot
            finally:
                self._writer = (0, 0)
            slot.weights[:] = self._flatten(module)
            slot.numbers[Header.VERSION] += 1

    def _open_store(self) -> Store:
        if os.getpid() in self._stores:
            return self._stores[os.getpid()]
        with suppress(OSError, ValueError, ConfigError):  # the path is gone, or is that of another file by now
            store = Store(self._path)
            weakref.finalize(store, store.lock.close)
            if store.current.moments.tolist() == [self._identity]:
                return self._stores.setdefault(os.getpid(), store)
        raise ArgumentError("these shared weights have been closed")

    def _check_module(self, module: nn.Module) -> list[Tensor]:
        tensors = _name_tensors(module)
        if {name: tensor.shape for name, tensor in tensors.items()} != self._shapes:
            raise ArgumentError("module: its parameters have other names or other shapes than those that are shared")
        return [tensors[name] for name in self._shapes]

    def _flatten(self, module: nn.Module) -> Array:
        return torch.cat([tensor.flatten().cpu() for tensor in self._check_module(module)]).numpy()

    def _fill(self, module: nn.Module, weights: Array) -> None:
        tensors = self._check_module(module)
        parts = torch.split(torch.from_numpy(weights), [tensor.numel() for tensor in tensors])
        for tensor, part in zip(tensors, parts, strict=True):
            tensor.copy_(part.view(tensor.shape))


def _name_tensors(module: nn.Module) -> dict[str, Tensor]:
    """Integer buffers, such as the batch count of a batch normalization, stay each process's own."""
    named = [*module.named_parameters(), *module.named_buffers()]
    tensors = {name: tensor.detach() for name, tensor in named if tensor.is_floating_point() or tensor.is_complex()}
    if {tensor.dtype for tensor in tensors.values()} != {torch.float32}:
        raise ArgumentError("module: it must have parameters, and all of them must be float32")
    return tensors
