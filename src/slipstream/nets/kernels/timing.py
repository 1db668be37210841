"""Measures how fast this machine's kernels compute the gradient of an MLP."""

from __future__ import annotations

from functools import cache
from time import perf_counter

import numpy as np

from slipstream.config.options import Net
from slipstream.nets.distributions import Head
from slipstream.nets.kernels.library import get_library
from slipstream.nets.kernels.policy import CompiledPolicy

ROWS = 240
REPEATS = 7


@cache
def time_gradient(features: int, hidden: tuple[int, ...]) -> float:
    """Return the seconds for each sample of an actor and a critic with these widths; 0 without the kernels."""
    return _time_pass(features, hidden, ROWS, REPEATS) / ROWS


@cache
def time_overhead() -> float:
    """Return the seconds of a gradient that has next to no arithmetic, and so consists of Python's calls."""
    return _time_pass(1, (1, 1), 1, 10 * REPEATS)


def _time_pass(features: int, hidden: tuple[int, ...], rows: int, repeats: int) -> float:
    library = get_library()
    if library is None:
        return 0.0
    net = Net(torso="mlp", hidden=hidden, activation="relu", critic="separate")
    policy = CompiledPolicy(library, (features,), Head("categorical", (2,)), net)
    policy.flat.initialize(0, 0.0)
    obs = np.random.default_rng(0).standard_normal((rows, features), np.float32)
    seconds = []
    for _ in range(repeats):
        begun = perf_counter()
        policy.backward(*policy.evaluate(obs, rows))
        seconds.append(perf_counter() - begun)
    return min(seconds)
