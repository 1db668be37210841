"""TF32 for the matrix products of a CUDA device, where the script has not chosen a precision."""

from __future__ import annotations

from collections.abc import Iterator
from contextlib import contextmanager

import torch

HAS_PRECISIONS = hasattr(torch.backends, "fp32_precision")  # from torch 2.9; before, "highest" looks like no choice


@contextmanager
def allow_tf32() -> Iterator[None]:
    """Let this process's matrix products on CUDA use TF32 within the block, unless the script has chosen."""
    matmul = torch.backends.cuda.matmul
    is_chosen = matmul.fp32_precision != "none" if HAS_PRECISIONS else matmul.allow_tf32
    if is_chosen:
        yield
        return
    matmul.allow_tf32 = True  # this older switch sets both APIs, so that either can still be read
    try:
        yield
    finally:
        matmul.allow_tf32 = False
        if HAS_PRECISIONS:
            matmul.fp32_precision = "none"
