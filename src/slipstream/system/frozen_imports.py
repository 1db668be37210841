"""Keeps the garbage collector away from the modules that a process of Slipstream's own imports at its start."""

from __future__ import annotations

import gc
from collections.abc import Iterator
from contextlib import contextmanager


@contextmanager
def freeze_imports() -> Iterator[None]:
    """Collect nothing within this block, and never visit its objects later.

    Imports leave almost no garbage. A collection would take time, and copy the pages that a fork shares.
    """
    gc.disable()
    try:
        yield
    finally:
        gc.freeze()
        gc.enable()
