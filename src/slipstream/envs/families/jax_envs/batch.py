"""Parallel copies of an environment of pure functions, stepped by one compiled call."""

from __future__ import annotations

import functools
import importlib
import io
import os
import sys
from collections.abc import Callable
from pathlib import Path
from typing import Any, NamedTuple

import numpy as np
from gymnasium import spaces

from slipstream.envs.core.spaces import Space
from slipstream.errors import ConfigError
from slipstream.rollout import Array


class Outcome(NamedTuple):
    """The result of one copy's step, as JAX arrays; `JaxBatch` returns NumPy arrays with a leading axis of copies.

    Attributes:
        seen: a tree of all that is observed: after the last step of an episode, the true final observation.
        info: scalars for the metrics.
    """

    seen: Any
    reward: Any
    terminated: Any
    truncated: Any
    info: dict[str, Any]


@functools.cache
def import_library(name: str) -> Any:
    """Import JAX or a library of it: on the CPU with one thread unless the user has set otherwise, and with a cache."""
    os.environ.setdefault("JAX_PLATFORMS", "cpu")
    os.environ.setdefault("XLA_FLAGS", "--xla_cpu_multi_thread_eigen=false intra_op_parallelism_threads=1")
    jax = importlib.import_module("jax")
    if jax.config.jax_compilation_cache_dir is None:
        cache = Path(os.environ.get("XDG_CACHE_HOME") or Path.home() / ".cache") / "slipstream" / "jax"
        jax.config.update("jax_compilation_cache_dir", str(cache))
    # JaxMARL prints which of its environments are missing, and resets the streams to those of the interpreter's start
    streams = {key: getattr(sys, key) for key in ("stdout", "__stdout__", "stderr")}
    vars(sys).update(dict.fromkeys(("stdout", "__stdout__"), io.StringIO()))
    try:
        return importlib.import_module(name)
    finally:
        vars(sys).update(streams)


def convert_space(space: Any) -> Space:
    """Gymnasium's space for one of gymnax or JaxMARL; raises ConfigError where there is none."""
    kind = type(space).__name__
    if kind == "Discrete":
        return spaces.Discrete(int(space.n))
    if kind == "MultiDiscrete":
        return spaces.MultiDiscrete(np.asarray(space.num_categories))
    if kind == "Box":
        shape = (space.shape,) if isinstance(space.shape, int) else tuple(space.shape)
        low, high = (np.broadcast_to(np.asarray(end, np.float32), shape) for end in (space.low, space.high))
        return spaces.Box(low, high, shape, np.float32)
    if kind == "Dict":
        return spaces.Dict({key: convert_space(part) for key, part in space.spaces.items()})
    if kind == "Tuple":
        return spaces.Tuple([convert_space(part) for part in space.spaces])
    raise ConfigError(
        f"env: its space {kind} is not supported; supported are Box, Discrete, MultiDiscrete, Dict, Tuple"
    )


def extract_scalars(info: dict[str, Any]) -> dict[str, Any]:
    """The entries of one copy's `info` that are single numbers, at any depth."""
    nested = {key: extract_scalars(value) for key, value in info.items() if isinstance(value, dict)}
    return nested | {key: value for key, value in info.items() if getattr(value, "shape", None) == ()}


class JaxBatch:
    """Copies with a state and a random key each. A copy whose episode has ended is reset in its next step."""

    def __init__(
        self,
        reset: Callable[[Any], tuple[Any, Any]],
        step: Callable[[Any, Any, Any], tuple[Any, Outcome]],
        copies: int,
        seeds: np.random.SeedSequence,
    ) -> None:
        """`reset(key) -> (state, seen)` and `step(key, state, action) -> (state, outcome)` are of one copy."""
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
