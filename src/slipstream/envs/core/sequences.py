"""Gymnasium's `Sequence` of a Box, as a table with a fixed number of rows."""

from __future__ import annotations

import math
from collections.abc import Callable, Iterator
from typing import Any

import numpy as np
from gymnasium import spaces

from slipstream.rollout import Array


class Padded(spaces.Box):
    """The encoded form of a Sequence: a row for each element, whose last column is 1, and then rows of zeros."""

    def __init__(self, element: spaces.Box, rows: int) -> None:
        self.element = element
        low = np.append(np.minimum(element.low.ravel(), 0), 0).astype(np.float32)
        high = np.append(np.maximum(element.high.ravel(), 0), 1).astype(np.float32)
        bounds: list[Any] = [np.tile(bound, (rows, 1)) for bound in (low, high)]
        super().__init__(*bounds)

    def pad(self, value: Any, lead: tuple[int, ...]) -> Array:
        """Encode one sequence, or a batch of them with the leading shape `lead`; one that is encoded stays as it is."""
        if isinstance(value, np.ndarray) and value.shape == lead + self.shape:
            return np.asarray(value, np.float32)
        if lead:
            return np.stack([self.pad(each, lead[1:]) for each in value])
        if len(value) > self.shape[0]:
            raise ValueError(f"it has {len(value)} elements, and max_rows is {self.shape[0]}")
        rows = np.zeros(self.shape, np.float32)
        rows[: len(value), :-1] = np.reshape(value, (len(value), math.prod(self.element.shape)))
        rows[: len(value), -1] = 1
        return rows

    def __repr__(self) -> str:
        return f"Sequence({self.element}) of up to {self.shape[0]}"


def replace_leaves(space: spaces.Space[Any], leaves: Iterator[spaces.Space[Any]]) -> spaces.Space[Any]:
    """Return a space of the same structure with other leaves."""
    return map_leaves(space, lambda _: next(leaves))


def map_leaves(space: spaces.Space[Any], change: Callable[[spaces.Space[Any]], spaces.Space[Any]]) -> spaces.Space[Any]:
    """Apply a function to each leaf of a space, in order."""
    if isinstance(space, spaces.Dict):
        return spaces.Dict([(key, map_leaves(part, change)) for key, part in space.spaces.items()])
    if isinstance(space, spaces.Tuple):
        return spaces.Tuple([map_leaves(part, change) for part in space.spaces])
    return change(space)


def pad_sequences(space: spaces.Space[Any], rows: int) -> spaces.Space[Any]:
    """Replace each Sequence of a Box in a space."""

    def pad_leaf(leaf: spaces.Space[Any]) -> spaces.Space[Any]:
        if isinstance(leaf, spaces.Sequence) and isinstance(leaf.feature_space, spaces.Box):
            return Padded(leaf.feature_space, rows)
        return leaf

    return map_leaves(space, pad_leaf)
