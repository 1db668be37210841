"""A thread's stream on a CUDA device, and the memory that it copies from. Other devices work in the order of calls."""

from __future__ import annotations

import math
from collections.abc import Iterator
from contextlib import AbstractContextManager, contextmanager, nullcontext, suppress
from time import perf_counter

import numpy as np
import torch
from torch import Tensor

from slipstream.rollout import Shapes
from slipstream.store.layout import pad_to_cache_line


class Lane:
    """The work of one thread on the device. `is_urgent`: its kernels go before those of the other lane."""

    def __init__(self, device: torch.device, is_urgent: bool) -> None:
        self.device = device
        self.is_urgent = is_urgent
        self.is_cuda = device.type == "cuda"
        self.stream = torch.cuda.Stream(device, priority=-is_urgent) if self.is_cuda else None  # type: ignore[no-untyped-call]

    def use(self) -> AbstractContextManager[object]:
        """Enqueue this thread's operations here, within a block."""
        return torch.cuda.stream(self.stream) if self.is_cuda else nullcontext()

    def allocate_host(self, *shape: int, dtype: torch.dtype = torch.float32) -> Tensor:
        """Allocate zeros on the host, which the device can copy by itself."""
        return torch.zeros(shape, dtype=dtype, device="cpu", pin_memory=self.is_cuda)

    def copy(self, destination: Tensor, source: Tensor) -> None:
        """Enqueue a copy between the host and the device."""
        destination.copy_(source, non_blocking=self.is_cuda)

    @contextmanager
    def pin(self, memory: Tensor) -> Iterator[None]:
        """Let the device copy from shared memory by itself. Where the driver refuses, it copies through a buffer."""
        if not self.is_cuda:
            yield
            return
        runtime = torch.cuda.cudart()  # type: ignore[no-untyped-call]
        is_refused = int(runtime.cudaHostRegister(memory.data_ptr(), memory.nbytes, 0))
        if is_refused:
            with suppress(RuntimeError):  # the next launch reports that error once more
                torch.ones(1, device=self.device)
        try:
            yield
        finally:
            if not is_refused:
                runtime.cudaHostUnregister(memory.data_ptr())


class Work:
    """The operations that a lane gets from now until `close`."""

    def __init__(self, lane: Lane) -> None:
        self.lane = lane
        self.begun = perf_counter()
        self.host_seconds = 0.0
        self.events = [self._record_event()] if lane.is_cuda else []

    def _record_event(self) -> torch.cuda.Event:
        # A thread that sleeps wakes later than one that spins.
        event = torch.cuda.Event(enable_timing=True, blocking=not self.lane.is_urgent)  # type: ignore[no-untyped-call]
        event.record(self.lane.stream)
        return event

    def close(self) -> None:
        """Mark the end."""
        self.host_seconds = perf_counter() - self.begun
        if self.events:
            self.events.append(self._record_event())

    @property
    def is_done(self) -> bool:
        """Whether the device has finished it."""
        return not self.events or bool(self.events[1].query())  # type: ignore[no-untyped-call]

    def wait(self) -> float:
        """Wait unless it is done, and return the seconds that it has taken on the device."""
        if not self.events:
            return self.host_seconds
        if not self.is_done:
            self.events[1].synchronize()
        return float(self.events[0].elapsed_time(self.events[1])) / 1000


def convert_dtype(dtype: np.dtype[np.generic]) -> torch.dtype:
    """Return torch's counterpart of a type of NumPy's."""
    return torch.from_numpy(np.zeros(0, dtype)).dtype


def view_tensors(memory: Tensor, arrays: Shapes) -> dict[str, Tensor]:
    """View the last axis of bytes as arrays that lie as `view_arrays` has them."""
    views = {}
    at = 0
    for name, (shape, dtype) in arrays.items():
        size = math.prod(shape) * dtype.itemsize
        if size:
            views[name] = torch.unflatten(memory[..., at : at + size].view(convert_dtype(dtype)), -1, shape)
        else:
            views[name] = memory.new_zeros((*memory.shape[:-1], *shape), dtype=convert_dtype(dtype))
        at += pad_to_cache_line(size)
    return views
