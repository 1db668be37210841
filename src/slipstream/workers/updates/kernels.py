"""The `Differentiator` of a built-in algorithm in compiled kernels."""

from __future__ import annotations

import math
from collections.abc import Callable

from slipstream.algos.compiled import get_compiled_algorithm
from slipstream.assembly.flat_network import Compiled
from slipstream.config.registry import find_algorithm
from slipstream.config.run import Run
from slipstream.rollout import Array
from slipstream.twins import compiled_twin


class CompiledBackward:
    """An algorithm's loss and its gradient with respect to a compiled network's weights."""

    def __init__(self, run: Run, policy: Compiled, target: object) -> None:
        """`target` is the compiled target network, or None."""
        self.run, self.policy, self.algorithm = run, policy, get_compiled_algorithm(find_algorithm(run.algorithm))
        self.targets = () if target is None else (target,)

    def get_network(self) -> Compiled:
        """Return the online network."""
        return self.policy

    @compiled_twin("workers/updates/bursts.py")
    def compute_gradient(
        self, batch: object, steps: int, auxiliary: Callable[[], dict[str, float]], key: tuple[int, ...]
    ) -> dict[str, float]:
        """Set the gradient of the loss; returns its terms. Compiled networks have no auxiliary loss or dropout."""
        assert self.algorithm.differentiate is not None
        return self.algorithm.differentiate(
            self.run.algo, self.policy, batch, steps, self.run.total_steps, *self.targets
        )

    def measure_norm(self, gradient: Array) -> float:
        """See `Differentiator.measure_norm`."""
        return math.sqrt(self.policy.library.dot(gradient, gradient))

    def split_by_network(self, gradient: Array, norm: float) -> list[tuple[Array, float]]:
        """See `Differentiator.split_by_network`: there is one."""
        return [(gradient, norm)]
