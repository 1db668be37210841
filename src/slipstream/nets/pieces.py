"""The layout of a network's parameters in its flat float32 vector of weights."""

from __future__ import annotations

import math
from collections.abc import Iterable
from dataclasses import dataclass

from slipstream.rollout import Array

ALIGN = 16  # float32 elements: each parameter starts on a cache line, whatever came before it
GAINS = {"pi": 0.01, "spread": 0.01, "v": 1.0, "core": 1.0}  # of orthogonal initial weights; sqrt(2) in torsos


@dataclass(frozen=True)
class Piece:
    """The position of one parameter in the flat vector."""

    name: str
    shape: tuple[int, ...]
    offset: int

    @property
    def end(self) -> int:
        """The offset after its last element."""
        return self.offset + math.prod(self.shape)

    @property
    def decays(self) -> bool:
        """Whether weight decay shrinks it: the layers' weights, but none that measure novelty."""
        path = set(self.name.split("."))
        return len(self.shape) > 1 and bool(path & {"weight", "weights"}) and "novelty" not in path

    def view_in(self, flat: Array) -> Array:
        """Return this parameter's view of a flat vector."""
        return flat[self.offset : self.end].reshape(self.shape)


def lay_out_parameters(shapes: Iterable[tuple[str, tuple[int, ...]]]) -> tuple[list[Piece], int]:
    """The place of each parameter, and the length of the flat vector."""
    pieces, offset = [], 0
    for name, shape in shapes:
        pieces.append(Piece(name, shape, offset))
        offset += -(-math.prod(shape) // ALIGN) * ALIGN
    return pieces, offset
