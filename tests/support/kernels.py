"""The compiled kernels for their tests, and pairs of networks that share their weights: compiled and in torch."""

from __future__ import annotations

from typing import Any

import numpy as np
import pytest

from slipstream.nets.kernels import library
from slipstream.nets.kernels.library import Library

FOUND = library.find()
needs_kernels = pytest.mark.skipif(isinstance(FOUND, str), reason=f"no kernels: {FOUND}")


def kernels() -> Library:
    """This machine's kernels."""
    assert isinstance(FOUND, Library)
    return FOUND


def floats(rng: np.random.Generator, *shape: int) -> np.ndarray:
    """Standard normal float32."""
    return rng.standard_normal(shape, dtype=np.float32)


def share_weights(compiled: Any, module: Any, seed: int) -> np.ndarray:
    """Give both the same weights, none of them zero; returns the module's flat gradient."""
    from slipstream.nets.policy import flatten, pieces

    assert compiled.flat.pieces == pieces(module)[0]
    weights, gradient = flatten(module)
    compiled.flat.initialize(seed, -0.5)
    rng = np.random.default_rng(seed)
    for piece in compiled.flat.pieces:
        if not piece.name.endswith("background"):
            values = piece.of(compiled.flat.weights)
            fan_in = values[0].size if piece.name.endswith(("weight", "_l0")) and values.ndim > 1 else 16
            values += floats(rng, *piece.shape) * np.float32(0.5 / np.sqrt(fan_in))
    weights[:] = compiled.flat.weights
    return gradient


def assert_same_gradients(compiled: Any, expected: np.ndarray, tolerance: float = 2e-4) -> None:
    """Each parameter's gradient is autograd's, relative to its largest element."""
    assert np.abs(expected).max() > 0
    for piece in compiled.flat.pieces:
        found, wanted = piece.of(compiled.flat.gradient), piece.of(expected)
        scale = max(np.abs(wanted).max(), 1e-2 * np.abs(expected).max())
        assert np.abs(found - wanted).max() <= tolerance * scale, piece.name
