"""The environments that are open in this process, and the index of the one that is being made."""

from __future__ import annotations

import weakref
from collections.abc import Callable
from contextvars import ContextVar
from typing import Any

from slipstream.envs.core.failures import HEARTBEAT
from slipstream.envs.core.kept_envs import KEPT
from slipstream.envs.core.layers import BORROWED, unwrap_environment

ROW: ContextVar[int] = ContextVar("row", default=0)  # passes through the wrappers between a batch and its factory
OPEN: weakref.WeakValueDictionary[int, object] = weakref.WeakValueDictionary()  # by id


def make_for_row(build: Callable[[], Any], row: int) -> Any:
    """Make the environment at index `row` of a batch."""
    HEARTBEAT.get()()
    token = ROW.set(row)
    try:
        return build()
    finally:
        ROW.reset(token)


def release(env: object) -> bool:
    """Note that an environment is out of use; returns whether it is ours to close."""
    inner = unwrap_environment(env)
    OPEN.pop(id(inner), None)
    return not (getattr(inner, "__dict__", {}).pop(BORROWED, False) or KEPT.retain(env))
