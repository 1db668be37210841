"""A function that rises as a logarithm does, for the error features of observations."""

from __future__ import annotations

from typing import TYPE_CHECKING, TypeVar

from slipstream.rollout import Array

if TYPE_CHECKING:
    from torch import Tensor

Matrix = TypeVar("Matrix", Array, "Tensor")
WIDTHS = (1.0, 8.0, 64.0, 512.0)  # as in kernels/c/imagination.h


def compress(x: Matrix) -> Matrix:
    """Compute the sum of x / (|x| + w) over `WIDTHS`, which rises as log x from 1 to 1,000.

    Unlike a logarithm it has the same bits on every CPU, and an export needs no library for it.
    """
    size = abs(x)
    total: Matrix = x / (size + WIDTHS[0])
    for width in WIDTHS[1:]:
        total = total + x / (size + width)
    return total
