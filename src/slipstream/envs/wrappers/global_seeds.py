"""Lets the seed of an episode decide what an environment draws from the global generators."""

from __future__ import annotations

import random

import numpy as np

from slipstream.envs.wrappers.delegate import Delegate, Reset


class GlobalSeeds(Delegate):
    """Seeds `random` and `numpy.random` before each reset, so that two players can meet the same episodes."""

    def reset(self, **arguments: object) -> Reset:
        """Begin an episode."""
        if isinstance(seed := arguments.get("seed"), int | np.integer):
            random.seed(int(seed) + 2**32)  # both are the same algorithm, and must not give the same numbers
            np.random.seed(int(seed) % 2**32)  # noqa: NPY002
        return self.env.reset(**arguments)  # type: ignore[no-any-return]
