"""The batch of JAX environments in runs without `revised_batches`. It computes a reset in every step."""

from __future__ import annotations

from typing import Any

import numpy as np

from slipstream.envs.families.jax_envs.batch import Functions, Outcome
from slipstream.envs.families.jax_envs.library import import_library
from slipstream.rollout import Array


class KeyedBatch:
    """Copies with a state and a random key each. A copy whose episode has ended is reset in its next step."""

    def __init__(self, functions: Functions, copies: int, seeds: np.random.SeedSequence) -> None:
        reset, step = functions.reset, functions.step
        self.jax = jax = import_library("jax")
        where = jax.numpy.where

        def fix_dtypes(x: Any, like: Any) -> Any:
            """Cast to a fixed, strong dtype, so that the step is compiled only once."""
            return jax.lax.convert_element_type(x, jax.numpy.result_type(like))

        def begin(key: Any) -> tuple[Any, Any, Any]:
            key, own = jax.random.split(key)
            state, seen = reset(own)
            return key, jax.tree.map(lambda x: fix_dtypes(x, x), state), seen

        def advance(key: Any, state: Any, action: Any, again: Any) -> tuple[Any, Any, Outcome]:
            key, for_step, for_reset = jax.random.split(key, 3)
            (after, outcome), (fresh, first) = step(for_step, state, action), reset(for_reset)
            after, seen = jax.tree.map(lambda new, old: where(again, new, old), (fresh, first), (after, outcome.seen))
            return key, jax.tree.map(fix_dtypes, after, state), outcome._replace(seen=seen)

        self._begin, self._advance = jax.jit(jax.vmap(begin)), jax.jit(jax.vmap(advance))
        self.keys: Any = seeds.generate_state(2 * copies).reshape(copies, 2)
        self.state: Any = None

    def reset(self, example: Any) -> Any:
        """Reset all copies, compile the step for actions like `example`, and return the observations."""
        self.keys, self.state, seen = self._begin(self.keys)
        self._advance(self.keys, self.state, example, np.zeros(len(self.keys), bool))
        return self.jax.tree.map(np.asarray, seen)

    def step(self, action: Any, again: Array) -> Outcome:
        """Step the copies, and reset those in `again` instead; their rewards, flags and `info` mean nothing."""
        self.keys, self.state, outcome = self._advance(self.keys, self.state, action, again)
        return self.jax.tree.map(np.asarray, outcome)  # type: ignore[no-any-return]

    def save(self) -> dict[str, Array]:
        """Return the random keys and the environment states."""
        leaves = self.jax.tree.leaves((self.keys, self.state))
        return {f"leaf.{i}": np.array(leaf) for i, leaf in enumerate(leaves)}

    def restore(self, arrays: dict[str, Array]) -> None:
        """Restore the state that `save` returned; raise ValueError if it belongs to another environment."""
        leaves, tree = self.jax.tree.flatten((self.keys, self.state))
        saved = [arrays.get(f"leaf.{i}") for i in range(len(leaves))]
        if any(new is None or new.shape != old.shape for new, old in zip(saved, leaves, strict=True)):
            raise ValueError("the saved states have other shapes than this environment's")
        self.keys, self.state = self.jax.tree.unflatten(tree, saved)
