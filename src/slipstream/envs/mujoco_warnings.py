"""MuJoCo warns of a model once for each copy of it, and leaves a MUJOCO_LOG.TXT in the user's directory."""

from __future__ import annotations

import importlib
import sys
from collections.abc import Iterator
from contextlib import contextmanager
from functools import cache

from slipstream.config.machine import installed


@contextmanager
def said_once() -> Iterator[None]:
    """While a model is loaded, have each warning go to standard error once in a process, and to no file."""
    mujoco = importlib.import_module("mujoco") if installed("mujoco") else None
    if mujoco is None or mujoco.get_mju_user_warning() is not None:  # the user listens
        yield
        return
    mujoco.set_mju_user_warning(_say)
    try:
        yield
    finally:
        mujoco.set_mju_user_warning(None)


@cache
def _say(warning: str) -> None:
    print(f"MuJoCo: {warning}", file=sys.stderr)
