"""Torch's defaults while a network is built. A simulator in torch may have changed them for its whole process."""

from __future__ import annotations

import threading
from collections.abc import Iterator
from contextlib import contextmanager

import torch

GENERATOR = threading.RLock()  # torch has one generator, and one default type, for all threads


@contextmanager
def use_float32() -> Iterator[None]:
    """Make float32 the default type within a block. Code that runs while simulators step names its types instead."""
    with GENERATOR:
        before = torch.get_default_dtype()
        torch.set_default_dtype(torch.float32)
        try:
            yield
        finally:
            torch.set_default_dtype(before)
