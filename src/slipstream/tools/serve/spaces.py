"""Spaces as the protocol states them, within its limits."""

from __future__ import annotations

import math
from typing import Any

import numpy as np
from gymnasium import spaces

from slipstream.envs.core.sequences import Padded, pad_sequences
from slipstream.envs.core.spaces import Space, count_features, is_text, list_leaf_paths
from slipstream.errors import ConfigError, abbreviate_value, explain_read_errors
from slipstream.tools.serve.dialects import drop_empty, flatten_array, read_scalar

LIMITS = {"observations": 2**17, "actions": 2**12}  # numbers in a space; a discrete one counts with its choices
DTYPES = ("float64", "float32", "uint8", "int32", "int64")
KEYS = {
    "n": {"start"},
    "nvec": set(),
    "binary": set(),
    "dict": set(),
    "tuple": set(),
    "sequence": set(),
    "text": set(),
    "low": {"high", "shape", "dtype"},
}


def read_space(data: object, name: str) -> Space:
    """The space of `observations` or `actions`; raises ConfigError where it is none, or too large."""
    with explain_read_errors(f"{name}: not a valid space"):
        return _parse_space(data, LIMITS[name], LIMITS[name])


def _parse_space(data: Any, room: int, limit: int) -> Space:
    if isinstance(data, dict):  # an empty bound is no bound, unless the space is of another kind
        given = drop_empty(data)
        is_box = not given.keys() & KEYS.keys() - {"low"}
        data = {end: data[end] or None for end in ("low", "high") if end in data and is_box} | given
    kind = next((key for key in KEYS if isinstance(data, dict) and key in data), None)
    if kind is None or data.keys() - KEYS[kind] - {kind} or (kind == "low" and "high" not in data):
        others = "n, nvec, binary, text, sequence, dict and tuple"
        raise ValueError(f"{abbreviate_value(data)} must have low and high, or one of {others}")
    if kind == "sequence":
        element = _parse_space(data[kind], room, limit)
        if not isinstance(element, spaces.Box):
            raise ValueError("the element of a sequence must have low and high")
        return spaces.Sequence(element)
    if kind in ("dict", "tuple"):
        if not (data[kind] and isinstance(data[kind], dict if kind == "dict" else list)):
            raise ValueError(f"{kind} must be {'an object' if kind == 'dict' else 'an array'} of spaces")
        parts: dict[Any, Space] = {}
        for key, part in data[kind].items() if kind == "dict" else enumerate(data[kind]):
            parts[key] = _parse_space(part, room, limit)
            room -= max(count_features(pad_sequences(parts[key], 1)), limit // 1024)
        return spaces.Dict(parts) if kind == "dict" else spaces.Tuple(parts.values())
    sizes = data.get("shape", _infer_shape(data)) if kind == "low" else data[kind]
    sizes = list(map(read_scalar, [sizes] if kind in ("n", "text") else flatten_array(sizes)))
    if not sizes or not all(type(n) is int and n > 0 for n in sizes):
        raise ValueError(f"{abbreviate_value(sizes)} are not positive whole numbers")
    if (sum(sizes) if kind == "nvec" else math.prod(sizes[:33])) > room:
        raise ValueError(f"it has more than the limit of {limit:,} numbers, or of 1,024 parts")
    if kind == "low":
        return _parse_box(data, tuple(sizes))
    if kind == "text":
        return spaces.Text(sizes[0])
    if type(start := read_scalar(data.get("start", 0))) is not int or abs(start) >= 2**31:
        raise ValueError(f"start {abbreviate_value(start)} is not a 32-bit integer")
    if kind == "n":
        return spaces.Discrete(sizes[0], start=start)
    return spaces.MultiDiscrete(sizes) if kind == "nvec" else spaces.MultiBinary(math.prod(sizes))


def _infer_shape(box: dict[str, Any]) -> list[int]:
    return list(np.broadcast_shapes(np.shape(box["low"]), np.shape(box["high"]), (1,)))


def _parse_box(data: dict[str, Any], shape: tuple[int, ...]) -> Space:
    if (dtype := read_scalar(data.get("dtype", DTYPES[0]))) not in DTYPES:
        raise ValueError(f"dtype {abbreviate_value(dtype)} is none of {', '.join(DTYPES)}")
    low, high = (np.broadcast_to(np.array(data[end], np.float64), shape) for end in ("low", "high"))
    low, high = np.where(np.isnan(low), -np.inf, low), np.where(np.isnan(high), np.inf, high)  # null: unbounded
    if dtype.startswith("float"):
        low, high = low.astype(dtype), high.astype(dtype)
    return spaces.Box(low, high, shape, np.dtype(dtype).type)


def check_same(name: str, stated: Space, served: Space, bounds: bool) -> None:
    """Raise ConfigError unless a client's space is the one that is served; the order of keys does not matter."""
    theirs, ours = dict(list_leaf_paths(stated)), dict(list_leaf_paths(served))
    if theirs.keys() != ours.keys() or not all(_is_same_space(theirs[path], ours[path], bounds) for path in ours):
        raise ConfigError(
            f"{name}: the client has the space {abbreviate_value(stated)}, and the server {abbreviate_value(served)}"
        )


def _is_same_space(a: Space, b: Space, bounds: bool) -> bool:
    if isinstance(a, spaces.Sequence) and isinstance(b, Padded):
        return _is_same_space(a.feature_space, b.element, bounds)
    if is_text(a) and is_text(b):  # its words are hashed, whatever their letters
        return True
    if not (isinstance(a, spaces.Box) and isinstance(b, spaces.Box)):
        return bool(a == b)
    return a.shape == (b.shape or (1,)) and (not bounds or (np.allclose(a.low, b.low) and np.allclose(a.high, b.high)))
