"""Moves the state of some rows from one instance of a controller that takes batches to another."""

from __future__ import annotations

from typing import Any

import numpy as np

from slipstream.rollout import Array

MAX_DEPTH = 8
SCALARS = (int, float, str, bytes, np.generic)


def merge_rows(source: object, target: object, rows: Array) -> bool:
    """Copy the rows of a mask in all arrays that have a row for each copy, and tell whether that was possible.

    It is not if the instances differ in anything else, such as a count of their steps. `target` then stays as it is.
    """
    pairs: list[tuple[Array, Array]] = []
    if not _pair_arrays(source, target, len(rows), pairs, 0):
        return False
    for new, old in pairs:
        old[rows] = new[rows]
    return True


def _pair_arrays(new: object, old: object, copies: int, pairs: list[tuple[Array, Array]], depth: int) -> bool:
    if new is old:
        return True
    if type(new) is not type(old) or depth > MAX_DEPTH:
        return False
    if isinstance(new, np.ndarray) and isinstance(old, np.ndarray):
        if new.shape[:1] != (copies,) or new.shape != old.shape or new.dtype != old.dtype or not old.flags.writeable:
            return np.array_equal(new, old)
        pairs.append((new, old))
        return True
    if isinstance(new, SCALARS):
        return bool(new == old)
    ours, theirs = _list_parts(new), _list_parts(old)
    if ours is None or theirs is None or ours.keys() != theirs.keys():
        return False
    return all(_pair_arrays(part, theirs[key], copies, pairs, depth + 1) for key, part in ours.items())


def _list_parts(thing: object) -> dict[Any, object] | None:
    """Return None for what may have a state that cannot be seen, such as a closure or an object of C."""
    if isinstance(thing, dict):
        return thing
    if isinstance(thing, list | tuple):
        return dict(enumerate(thing))
    if hasattr(thing, "__self__") and hasattr(thing, "__func__"):
        return {"owner": thing.__self__, "function": thing.__func__}
    is_plain = all(
        kind is object or "__dict__" in vars(kind) or "__slots__" not in vars(kind) for kind in type(thing).__mro__
    )
    if is_plain and hasattr(thing, "__dict__") and type(thing).__new__ is object.__new__:
        return vars(thing)
    return None
