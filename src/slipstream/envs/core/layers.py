"""An environment object, and the wrappers around it."""

from __future__ import annotations

import inspect
from collections.abc import Iterator
from typing import Any

BORROWED = "_slipstream_borrowed"  # attribute of an environment that its owner closes


def is_instance(thing: object) -> bool:
    """Whether something is an environment, and not a class or function that makes one."""
    return not inspect.isclass(thing) and (hasattr(thing, "step") and hasattr(thing, "reset"))


def unwrap_environment(env: object) -> Any:
    """An environment without its wrappers."""
    return getattr(env, "unwrapped", env)


def list_layers(env: object) -> Iterator[Any]:
    """An environment's wrappers from the outside in, then the environment itself."""
    while env is not None:
        yield env
        inner = getattr(env, "__dict__", {})
        env = next((inner[name] for name in ("env", "aec_env") if hasattr(inner.get(name), "step")), None)
