"""Compression of gradients on their way to a server, one compressor a file; its name is its name in `compress`.

A compressor is named by a spec, `NAME[:ARGUMENT][,OPTION...]`: `none`, `float16`, `bfloat16`, `int8`, `qsgd:4`,
`topk:0.01`, `topk:0.01,qsgd:8`, `topk:0.01,feedback=no`, `topk:0.01,momentum=0.9,warmup=20000`. Each file offers
`parse(argument, options)`, which checks them and returns what makes the compressor from a size and a seed.

All take finite gradients and send finite values; an element that is 0 arrives as 0. Numbers travel little-endian.
"""

from __future__ import annotations

from typing import Protocol

import numpy as np
from numpy.typing import NDArray

from slipstream.config.registry import parse_compression
from slipstream.config.values import Json
from slipstream.rollout import Array, Saved


class Compressor(Protocol):
    """One worker's compressor of gradients `[size]`. Only the sender has state: residuals and random bits."""

    capacity: int
    """The most bytes that `encode` returns."""

    def encode(self, gradient: NDArray[np.float32], steps: int) -> NDArray[np.uint8]:
        """The bytes to send for `gradient` `[n]`, n at most size; `steps`: environment steps of the run so far.

        Moves the state on; leaves `gradient` as it is. The same state and gradient give the same bytes.
        """
        ...

    def decode(self, payload: NDArray[np.uint8], out: NDArray[np.float32]) -> None:
        """Decode a gradient of n elements into `out [n]`, without using any state."""
        ...

    def save(self) -> Saved:
        """JSON values and arrays from which `restore` continues bit for bit; copies."""
        ...

    def restore(self, values: Json, arrays: dict[str, Array]) -> None:
        """Restore the state that a compressor with the same spec and size has saved."""
        ...


def make(spec: str, size: int, seed: np.random.SeedSequence) -> Compressor:
    """The compressor named by `spec` for gradients of `size` elements.

    Raises:
        ConfigError: as `parse_compression`.
    """
    made: Compressor = parse_compression(spec)(size, seed)
    return made
