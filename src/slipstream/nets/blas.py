"""Warming up BLAS, the library that NumPy multiplies matrices with."""

from __future__ import annotations

import os
from functools import cache

import numpy as np


def warm_up() -> None:
    """Warm up BLAS before a process acts or learns in NumPy. The first call takes some milliseconds."""
    _warm_up(os.getpid())


@cache
def _warm_up(pid: int) -> None:
    """Make one larger product.

    Until then many of up to 320 rows and columns run at a third of their speed with OpenBLAS 0.3.31 on an AMD EPYC, in
    a process that was forked from a warm one, too.
    """
    square = np.ones((384, 384), np.float32)
    square @ square
