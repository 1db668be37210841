"""Lets the seed of an episode decide what an environment draws from the global generators."""

from __future__ import annotations

import random

import numpy as np

from slipstream.envs.core.layers import list_layers
from slipstream.envs.seeding import get_global_generators
from slipstream.envs.wrappers.delegate import Delegate, Reset
from slipstream.envs.wrappers.scenarios import ScenarioEnv

GLOBAL_STREAM = 2**31 + 144


class GlobalSeeds(Delegate):
    """Seeds `random` and `numpy.random` before each reset, so that two players can meet the same episodes."""

    FIXED_SETTINGS = (("shares_seed", False),)  # part of the fingerprint, to which a proof is bound
    global_seed: int | None = None

    def __init__(self, env: object) -> None:
        super().__init__(env)
        self._chooser = next((layer for layer in list_layers(env) if isinstance(layer, ScenarioEnv)), None)

    def reset(self, **arguments: object) -> Reset:
        """Begin an episode."""
        if isinstance(seed := arguments.get("seed"), int | np.integer):
            if self._chooser is not None:
                _, seed = self._chooser.open_scenario(int(seed))  # first, as a constructor may draw too
            self.global_seed = derive_global_seed(int(seed))
            seed_globals(self.global_seed)
        return self.env.reset(**arguments)  # type: ignore[no-any-return]


def derive_global_seed(seed: int) -> int:
    """Return another seed than an episode's, or a player would draw the numbers of the environment's own generator."""
    return int(np.random.SeedSequence([GLOBAL_STREAM, seed]).generate_state(1)[0])


def seed_globals(seed: int) -> None:
    """Seed `random` and `numpy.random`."""
    random.seed(seed + 2**32)  # both are the same algorithm, and must not give the same numbers
    np.random.seed(seed % 2**32)  # noqa: NPY002


def has_drawn_since_seed(env: object) -> bool:
    """Tell whether anything has used the global generators since this wrapper has seeded them, which it does again."""
    seed = getattr(env, "global_seed", None)  # other wrappers pass it on, if there is one within
    if seed is None:
        return False
    now = get_global_generators()
    seed_globals(seed)
    return now != get_global_generators()
