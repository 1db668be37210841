"""Muon (Jordan et al. 2024): each hidden matrix follows its orthogonalized momentum, and Adam trains the rest.

    M <- 0.9 M + 0.1 G,    N = 0.9 M + 0.1 G,    W <- W - rate 0.2 sqrt(max(rows, columns)) (N N^T)^(-1/2) N

Five Newton-Schulz steps approximate the root. The factor gives a step the size of Adam's (Liu et al. 2025, arXiv
2502.16982), so both have one learning rate. M is Adam's first moment.
"""

from __future__ import annotations

import math
from collections.abc import Iterable, Sequence
from typing import NamedTuple, Protocol, TypeVar

from slipstream.rollout import Array

MOMENTUM_STATE = "exp_avg"
MIN_NORM = 1e-7  # below this norm of N the step shrinks, so that a matrix without a gradient comes to rest
ADAM_STEP_SIZE = 0.2  # the usual root mean square of the entries of Adam's direction
Span = tuple[int, int]
Flat = TypeVar("Flat")


class HiddenMatrix(NamedTuple):
    """The place of a matrix in the flat weights."""

    offset: int
    rows: int
    columns: int

    @property
    def span(self) -> Span:
        """Its offset, and the offset after its last element."""
        return self.offset, self.offset + self.rows * self.columns

    def view_in(self, flat: Flat) -> Flat:
        """Return its view of a flat array or tensor."""
        return flat[slice(*self.span)].reshape(self.rows, self.columns)  # type: ignore[index, no-any-return]


class MuonArithmetic(Protocol):
    """Muon's part of an optimizer's arithmetic. Each array is one matrix."""

    def find_direction(self, gradient: Array, momentum: Array, out: Array) -> None:
        """Set what the learning rate multiplies, from the momentum before this gradient."""

    def follow_direction(
        self, gradient: Array, direction: Array, before: list[Array], after: list[Array], rate: float
    ) -> None:
        """Make the step; `before` and `after` are the weights and the momentum."""


def compute_scale(rows: int, columns: int) -> float:
    """Compute the factor of an orthogonal matrix of this shape."""
    return ADAM_STEP_SIZE * math.sqrt(max(rows, columns))


def list_spans_between(skipped: Iterable[Span], size: int) -> list[slice]:
    """List the parts of a flat vector that lie outside some spans, which do not overlap."""
    ends = [0, *(at for span in sorted(skipped) for at in span), size]
    return [slice(first, end) for first, end in zip(ends[::2], ends[1::2], strict=True) if first < end]


def find_directions(
    arithmetic: MuonArithmetic, matrices: Sequence[HiddenMatrix], gradient: Array, momentum: Array, out: Array
) -> Array:
    """Set the direction of each matrix in `out`, and return that. All arrays are flat, as the weights are."""
    for matrix in matrices:
        arithmetic.find_direction(matrix.view_in(gradient), matrix.view_in(momentum), matrix.view_in(out))
    return out
