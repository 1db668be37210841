"""The first steps of random play, recorded so that a later test can repeat them without a reference episode."""

from __future__ import annotations

from collections.abc import Iterator
from copy import deepcopy

from slipstream.rollout import Array, Environment, Step

MAX_STEPS = 36


class RecordedSteps:
    """The seeds, actions and outcomes of an environment's steps, from its next reset on."""

    def __init__(self, env: Environment) -> None:
        self.rngs = deepcopy(getattr(env, "rngs", []))
        self.steps: list[tuple[int, Array, int]] = []  # an action between the hashes of its mask and its outcome

    def add_step(self, mask: Array | None, action: Array, step: Step) -> None:
        """Record a step whose action was chosen under `mask`."""
        if len(self.steps) < MAX_STEPS:
            self.steps.append((_hash_arrays(mask), action.copy(), _hash_outcome(step)))

    def repeat_steps(self, env: Environment) -> Iterator[Step]:
        """Make the recorded steps again, and yield them for as long as their outcomes are the same."""
        vars(env)["rngs"][:] = deepcopy(self.rngs)
        _, mask = env.reset()
        for allowed, action, outcome in self.steps:
            if _hash_arrays(mask) != allowed:  # the action may be illegal now
                return
            if _hash_outcome(step := env.step(action)) != outcome:
                return
            mask = step.mask
            yield step


def _hash_outcome(step: Step) -> int:
    return _hash_arrays(step.obs, step.reward, step.terminated, step.truncated)


def _hash_arrays(*arrays: Array | None) -> int:
    return hash(b"".join(array.tobytes() for array in arrays if array is not None))
