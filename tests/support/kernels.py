"""For the tests of the kernels: random experience, and compiled networks that share their weights with torch's."""

from __future__ import annotations

from typing import Any

import numpy as np
import pytest

from slipstream.nets import distributions
from slipstream.nets.distributions import Head
from slipstream.nets.kernels import library
from slipstream.nets.kernels.library import Library
from slipstream.rollout import Batch, Rollout

FOUND = library.find()
needs_kernels = pytest.mark.skipif(isinstance(FOUND, str), reason=f"no kernels: {FOUND}")
HEADS = [Head("categorical", (5,)), Head("gaussian", (1, 1, 1)), Head("multi", (2, 4)), Head("mixed", (3,), 2)]
WIDTH = 6


def kernels() -> Library:
    """This machine's kernels."""
    assert isinstance(FOUND, Library)
    return FOUND


def floats(rng: np.random.Generator, *shape: int) -> np.ndarray:
    """Standard normal float32."""
    return rng.standard_normal(shape, dtype=np.float32)


def share_weights(compiled: Any, module: Any, seed: int) -> np.ndarray:
    """Give both the same weights, none of them zero; returns the module's flat gradient."""
    from slipstream.nets.policy import flatten, locate_parameters

    assert compiled.flat.pieces == locate_parameters(module)[0]
    weights, gradient = flatten(module)
    compiled.flat.initialize(seed, -0.5)
    rng = np.random.default_rng(seed)
    for piece in compiled.flat.pieces:
        if not piece.name.endswith("background"):
            values = piece.view_in(compiled.flat.weights)
            fan_in = values[0].size if piece.name.endswith(("weight", "_l0")) and values.ndim > 1 else 16
            values += floats(rng, *piece.shape) * np.float32(0.5 / np.sqrt(fan_in))
    weights[:] = compiled.flat.weights
    return gradient


def assert_same_gradients(compiled: Any, expected: np.ndarray, tolerance: float = 2e-4) -> None:
    """Each parameter's gradient is autograd's, relative to its largest element."""
    assert np.abs(expected).max() > 0
    for piece in compiled.flat.pieces:
        found, wanted = piece.view_in(compiled.flat.gradient), piece.view_in(expected)
        scale = max(np.abs(wanted).max(), 1e-2 * np.abs(expected).max())
        assert np.abs(found - wanted).max() <= tolerance * scale, piece.name


def random_rollout(rng: np.random.Generator, head: Head, state: int = 0) -> Rollout:
    """With episode ends, resets, waiting agents, opponents' turns, masks and bonuses, each by chance."""
    T, B = int(rng.choice([2, 5, 16])), int(rng.choice([3, 8]))

    def flags(share: float, steps: int = T) -> np.ndarray:
        return rng.random((steps, B)) < share

    mask = rng.random((T, B, head.outputs)) < 0.7 if head.choices and rng.random() < 0.5 else None
    if mask is not None:
        mask[..., np.cumsum(head.sizes) - 1] = True
    params = floats(rng, T, B, head.parameters) / 4
    action = distributions.sample(head, params, rng, mask)
    valid = flags(rng.choice([0.7, 1.0]))
    valid[0] = True
    return Rollout(
        obs=floats(rng, T + 1, B, WIDTH),
        action=action,
        reward=floats(rng, T, B),
        terminated=flags(0.1),
        truncated=flags(0.1),
        valid=valid,
        starts=flags(0.3, T + 1),
        bootstrap=floats(rng, T, B),
        has_bootstrap=flags(0.1),
        state=floats(rng, B, state),
        mask=mask,
        samples=int(valid.sum()),
        flip=flags(0.5) if rng.random() < 0.3 else None,
        bonus=floats(rng, T, B) if rng.random() < 0.3 else None,
        log_prob=distributions.log_prob(head, params, action, mask).astype(np.float32),
    )


def random_batch(rng: np.random.Generator, action: np.ndarray, choices: int) -> Batch:
    n = len(action)
    return Batch(
        obs=floats(rng, n, WIDTH),
        action=action,
        reward=floats(rng, n),
        following=floats(rng, n, WIDTH),
        discount=np.float32(0.9) * (rng.random(n) < 0.8),
        mask=np.ones((n, choices), bool),
        weight=rng.random(n, np.float32),
        error=np.zeros(n, np.float32),
        seeds=(int(rng.integers(99)), 1),
    )
