"""The operation by which a compiled graph calls NumPy code, such as a recursion over time."""

from __future__ import annotations

from collections.abc import Callable, Sequence
from contextvars import ContextVar

import numpy as np
import torch
from torch import Tensor

from slipstream.rollout import Array

HostCall = Callable[..., Sequence[Array]]
HOST_CALLS: ContextVar[Sequence[HostCall]] = ContextVar("host calls")
"""Those of the graph that this thread runs."""


def _call_host(number: int, inputs: list[Tensor], size: int) -> Tensor:
    outputs = HOST_CALLS.get()[number](*(each.numpy().copy() for each in inputs))  # the graph reuses their memory
    joined = np.concatenate([np.ravel(each) for each in outputs], dtype=np.float32)
    return torch.from_numpy(joined.reshape(size))


def _describe_result(number: int, inputs: list[Tensor], size: int) -> Tensor:
    return inputs[0].new_empty(size, dtype=torch.float32)


LIBRARY = torch.library.Library("slipstream", "DEF")  # type: ignore[no-untyped-call]
LIBRARY.define("call_host(int number, Tensor[] inputs, int size) -> Tensor")  # type: ignore[no-untyped-call]
LIBRARY.impl("call_host", _call_host, "CPU")  # type: ignore[no-untyped-call]
torch.library.register_fake("slipstream::call_host", _describe_result)
