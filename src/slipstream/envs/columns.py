"""Observations, actions and `info` as the named columns of a table, and back."""

from __future__ import annotations

import functools
import math
import operator
from collections.abc import Iterator, Mapping, Sequence
from typing import Any

import numpy as np

from slipstream.envs.core import infos
from slipstream.envs.core.sequences import Padded
from slipstream.envs.core.spaces import Space, is_text, list_leaf_paths, nest_values
from slipstream.rollout import Array

Cell = float | int | bool | str
MAX_INFO_ELEMENTS = 32  # of an array in `info` whose elements get columns


def name_columns(prefix: str, space: Space) -> list[str]:
    """Name one column for each scalar of a space: `action`, `obs_0`, or `obs_speed_1` in a Dict."""
    names = []
    for path, leaf in list_leaf_paths(space):
        name, size = "_".join(map(str, (prefix, *path))), math.prod(leaf.shape or ())
        names += [name] if not leaf.shape or (path and size == 1) else [f"{name}_{i}" for i in range(size)]
    return names


def split_leaves(space: Space, value: Any) -> Iterator[tuple[Space, Any]]:  # a value of any space
    """Pair each leaf of a space with its part of a value."""
    return ((leaf, functools.reduce(operator.getitem, path, value)) for path, leaf in list_leaf_paths(space))


def flatten_value(space: Space, value: object) -> list[Cell]:
    """Return the cells of one value, in the order of `name_columns`. A Sequence is padded, as it is in exports."""
    cells: list[Cell] = []
    for leaf, part in split_leaves(space, value):
        array = np.ravel(leaf.pad(part, ()) if isinstance(leaf, Padded) else part)
        # The shortest digits that identify a float32, rather than the 17 of its float64 value.
        cells += [float(str(number)) for number in array] if array.dtype == np.float32 else array.tolist()
    return cells


def join_columns(space: Space, columns: Sequence[Array]) -> object:
    """Build a batch of values from columns in the order of `name_columns`."""
    rest, leaves = iter(columns), []
    for _, leaf in list_leaf_paths(space):
        own = [next(rest) for _ in range(math.prod(leaf.shape or ()))]
        leaves.append(own[0] if is_text(leaf) else np.stack(own, -1).reshape(-1, *(leaf.shape or ())))
    return nest_values(space, iter(leaves))


def flatten_info(info: Mapping[Any, object], prefix: str = "") -> dict[str, Cell]:
    """Return the numbers and texts of an `info`; nested keys and the indices of short arrays are joined by slashes."""
    cells: dict[str, Cell] = {}
    for key, value in info.items():
        if key in infos.NO_NUMBERS:
            continue
        if isinstance(value, np.ndarray | np.generic) and value.size <= MAX_INFO_ELEMENTS:
            value = value.item() if value.size == 1 else value.tolist()
        if isinstance(value, list | tuple) and len(value) <= MAX_INFO_ELEMENTS:
            value = dict(enumerate(value))
        if isinstance(value, float | str) or (isinstance(value, int) and value.bit_length() < 1024):
            cells[f"{prefix}{key}"] = value
        elif isinstance(value, dict) and prefix.count("/") < infos.MAX_DEPTH:
            cells |= flatten_info(value, f"{prefix}{key}/")
    return cells
