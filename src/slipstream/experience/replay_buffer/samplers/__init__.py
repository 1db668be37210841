"""Replay buffer samplers, one per file; the file's name is its name on the command line.

Each has a class `Sampler(cells, options)` over numbered cells with `put(cells, valid)`, `size`, `sample(count, rng,
beta, batches) -> (cells, weights)`, `update(cells, errors)`, `save()` and `restore(arrays)`. `blind` means that TD
errors have no effect, so any number of batches can be sampled at once.
"""

from typing import Protocol

import numpy as np

from slipstream.rollout import Array


class Sampler(Protocol):
    """Chooses the cells of a learner's batches; `prioritized.Sampler` describes the methods."""

    size: int  # of the cells that hold a transition
    blind: bool  # it ignores TD errors

    def put(self, cells: Array, valid: Array) -> None: ...
    def sample(self, count: int, rng: np.random.Generator, beta: float, batches: int = 1) -> tuple[Array, Array]: ...
    def update(self, cells: Array, errors: Array) -> None: ...
    def save(self) -> dict[str, Array]: ...
    def restore(self, arrays: dict[str, Array]) -> None: ...
