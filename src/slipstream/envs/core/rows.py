"""The rows of a batch of values, which may be dictionaries and tuples of arrays."""

from __future__ import annotations

from collections.abc import Callable
from typing import Any

import numpy as np

from slipstream.rollout import Array


def map_leaves(convert: Callable[[Any], Any], value: Any) -> Any:
    """Convert each array in nested dictionaries and tuples."""
    if isinstance(value, dict):
        return {key: map_leaves(convert, item) for key, item in value.items()}
    return tuple(map_leaves(convert, item) for item in value) if isinstance(value, tuple) else convert(value)


def select_rows(batch: Any, rows: int | Array) -> Any:
    """Copy one row, or several."""
    return map_leaves(lambda leaf: _copy(np.asarray(leaf)[rows]), batch)


def _copy(value: Any) -> Any:
    return value.copy() if isinstance(value, np.ndarray) else value


def stack_rows(values: list[Any]) -> Any:
    """Make a batch of single values."""
    first = values[0]
    if isinstance(first, dict):
        return {key: stack_rows([value[key] for value in values]) for key in first}
    if isinstance(first, tuple):
        return tuple(stack_rows(list(parts)) for parts in zip(*values, strict=True))
    return np.stack(values)
