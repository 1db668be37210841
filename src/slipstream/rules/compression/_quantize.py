"""Stochastic quantization by buckets (Alistarh et al. 2017, arXiv 1610.02132, section 3.1).

Of a bucket v of elements a step is sent in float32, and of each element an integer l with E[l step] = v_i:
v_i / step is rounded up with the probability of its fraction. s levels a side; step = norm(v) / s, where the norm
is that of the paper (`l2`) or the greatest magnitude (`max`), whose steps, and so whose variance, are never greater.
Either way the variance of a bucket of n is at most min(n / s^2, sqrt(n) / s) ||v||^2 (lemma 3.1).

Details that the maths leaves open:
- rounding is floor(v_i / step + r) with r uniform on the multiples of 2^-16 below 1. The r are read from a pool drawn
  again for each gradient, from a random place for each piece of 65,536 elements: each r by itself is uniform,
  which is all that mean and variance ask for. The bias is at most 2^-16 of a step;
- the step is 2^-21 greater than norm / s, so that float32 rounding cannot give a level above s. Sender and receiver
  use the same float32 step, so this adds no bias;
- norms that float32 cannot square are taken in float64; a step beyond float32 becomes its greatest value, which no
  element exceeds; a received value beyond float32 saturates;
- a bucket whose norm is below 2^-100 is sent as zeros.
"""

from __future__ import annotations

from collections.abc import Iterator
from contextlib import contextmanager
from typing import Literal

import numpy as np
from numpy.typing import NDArray

from slipstream.config.values import Json
from slipstream.rollout import Array, Saved
from slipstream.rules.compression._bits import BLOCK, MAX, Bytes, Floats, pack, packed, unpack

POOL = BLOCK + BLOCK // 4
MIN_NORM = 2.0**-100
Norm = Literal["l2", "max"]


@contextmanager
def use_row_buffer(bucket: int) -> Iterator[None]:
    """Tune NumPy for rows of one bucket, so that a block's product with its steps takes 7 us instead of 18.

    NumPy copies factors that a row shares into a buffer, element by element, where a row is shorter than that.
    """
    before = np.setbufsize(bucket)
    try:
        yield
    finally:
        np.setbufsize(before)


class Quantizer:
    """Sends `bits` bits an element (sign included) and 4 bytes a bucket."""

    def __init__(self, bits: int, norm: Norm, bucket: int, size: int, seed: np.random.SeedSequence) -> None:
        """`bucket` is the number of elements with one scale; it is a power of 2, so a block holds whole buckets."""
        self.bits, self.norm, self.bucket, self.levels = bits, norm, bucket, 2 ** (bits - 1) - 1
        self.capacity = self.length(size)
        self.generator = np.random.PCG64(seed)
        self.scaled = np.empty(min(BLOCK, -(-size // bucket) * bucket), np.float32)
        self.begins = np.arange(0, len(self.scaled), bucket)  # of the buckets of a block

    def length(self, n: int) -> int:
        """Bytes sent for n elements."""
        return 4 * -(-n // self.bucket) + packed(n, self.bits)

    def encode(self, gradient: Floats, steps: int) -> Bytes:
        """`length(n)` bytes: the steps of all buckets, then the packed levels."""
        with use_row_buffer(self.bucket):
            return self._encode(gradient)

    def _encode(self, gradient: Floats) -> Bytes:
        n, buckets = len(gradient), -(-len(gradient) // self.bucket)
        out = np.empty(4 * buckets + buckets * self.bucket, np.uint8)
        sizes, levels = out[: 4 * buckets].view(np.float32), out[4 * buckets :]
        pool = self.pool(min(POOL, 2 * len(levels)))
        starts = self.generator.random_raw(-(-n // BLOCK))
        for start, random in zip(range(0, n, BLOCK), starts, strict=True):
            x = gradient[start : start + BLOCK]
            if len(x) % self.bucket:
                x = np.concatenate((x, np.zeros(-len(x) % self.bucket, np.float32)))
            step = sizes[start // self.bucket :][: len(x) // self.bucket]
            step[:] = self.step(x)
            at = int(random) % (len(pool) - len(x) + 1)
            self.round(x, step, pool[at : at + len(x)], levels[start : start + len(x)])
        whole = -(-n // 8) * 8
        if self.bits == 8:
            return out[: 4 * buckets + whole]
        return np.concatenate((out[: 4 * buckets], pack(levels[:whole], self.bits)))

    def pool(self, n: int) -> Floats:
        """Return `n` offsets 2^(bits-1) + r for stochastic rounding, with r uniform on [0, 1)."""
        out: Floats = self.generator.random_raw(-(-n // 4)).view(np.uint16)[:n].astype(np.float32)
        out *= np.float32(2.0**-16)
        out += np.float32(2 ** (self.bits - 1))
        return out

    def step(self, x: Floats) -> NDArray[np.float64]:
        """Compute the quantization step of each bucket of `x`."""
        if self.norm == "max":  # two reads cost less than writing magnitudes, which drives `x` out of the cache
            begins = self.begins[: len(x) // self.bucket]
            norm = np.maximum(np.maximum.reduceat(x, begins), -np.minimum.reduceat(x, begins), dtype=np.float64)
        else:
            rows = x.reshape(-1, self.bucket)
            with np.errstate(over="ignore"):
                squares = np.einsum("ij,ij->i", rows, rows)
            norm = np.sqrt(squares, dtype=np.float64)
            rough = ~((squares > 1e-30) & (squares < 1e38))
            if rough.any():
                norm[rough] = np.linalg.norm(rows[rough].astype(np.float64), axis=1)
        if norm.min() < MIN_NORM:
            norm[norm < MIN_NORM] = 0
        norm *= (1 + 2.0**-21) / self.levels
        return np.minimum(norm, MAX, out=norm)

    def round(self, x: Floats, step: Floats, noise: Floats, levels: Bytes) -> None:
        """Round `x` to levels in units of each bucket's `step`; the level 2^(bits-1) stands for 0."""
        y = self.scaled[: len(x)]
        scale = 1 / step if step.all() else np.divide(1, step, out=np.zeros_like(step), where=step > 0)
        np.multiply(x.reshape(-1, self.bucket), scale[:, None], out=y.reshape(-1, self.bucket))
        y += noise
        np.copyto(levels, y, casting="unsafe")  # never negative: truncation is floor

    def decode(self, payload: Bytes, out: Floats) -> None:
        """Decode a gradient by multiplying its levels by their buckets' steps."""
        n, buckets = len(out), -(-len(out) // self.bucket)
        step = payload[: 4 * buckets].view(np.float32)
        levels, zero = unpack(payload[4 * buckets :], self.bits), np.uint8(2 ** (self.bits - 1))
        full, signed = n // self.bucket * self.bucket, np.empty(min(n, BLOCK), np.uint8)
        with np.errstate(over="ignore"), use_row_buffer(self.bucket):
            for start in range(0, full, BLOCK):
                rows = out[start : min(full, start + BLOCK)].reshape(-1, self.bucket)
                part = np.subtract(levels[start : start + rows.size], zero, out=signed[: rows.size]).view(np.int8)
                rows[:] = part.reshape(rows.shape)
                rows *= step[start // self.bucket :][: len(rows), None]
            if full < n:
                out[full:] = (levels[full:n] - zero).view(np.int8) * step[-1]
        if step.max(initial=0) > MAX / (self.levels + 1):
            np.clip(out, -MAX, MAX, out=out)

    def save(self) -> Saved:
        """The state of the generator."""
        return {"generator": self.generator.state}, {}

    def restore(self, values: Json, arrays: dict[str, Array]) -> None:
        """Continue with the same random bits."""
        self.generator.state = values["generator"]
