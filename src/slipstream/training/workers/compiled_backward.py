"""The backward pass of a built-in algorithm in compiled kernels, with the interface of `backward.Backward`.

The code for one update has a compiled twin in `training/workers/bursts.py`, which an edit to this file turns off.
"""

from __future__ import annotations

import math
from collections.abc import Callable

import numpy as np

from slipstream.algos.compiled import get_compiled_algorithm
from slipstream.config.registry import find_algorithm
from slipstream.config.run import Run
from slipstream.rollout import Array
from slipstream.training.assembly.network import Compiled


class CompiledBackward:
    """An algorithm's loss and its gradient with respect to a compiled network's weights."""

    def __init__(self, run: Run, policy: Compiled, target: object) -> None:
        """`target` is the compiled target network, or None."""
        self.run, self.policy, self.algorithm = run, policy, get_compiled_algorithm(find_algorithm(run.algorithm))
        self.targets = () if target is None else (target,)

    def get_network(self) -> Compiled:
        """Return the online network."""
        return self.policy

    def compute_gradient(
        self, batch: object, steps: int, auxiliary: Callable[[], dict[str, float]], key: tuple[int, ...]
    ) -> dict[str, float]:
        """Set the gradient of the loss; returns its terms. Compiled networks have no auxiliary loss or dropout."""
        assert self.algorithm.differentiate is not None
        return self.algorithm.differentiate(
            self.run.algo, self.policy, batch, steps, self.run.total_steps, *self.targets
        )

    def norm(self, gradient: Array) -> float:
        """The Euclidean norm of the flat gradient."""
        return math.sqrt(self.policy.library.dot(gradient, gradient))

    def clip(self, gradient: Array, norm: float, most: float) -> float:
        """Scale a flat gradient of this norm to `most`, and return that."""
        gradient *= np.float32(most / norm)
        return most
