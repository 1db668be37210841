"""JSON as other languages write it: [2] for 2 in R, 2.0 in Godot, and [] for null in Lua and MATLAB."""

from __future__ import annotations

from typing import Any

from slipstream.config.values import Json


def read_scalar(value: Any) -> Any:  # any value of JSON
    """Return the only element of an array, and a whole float as an int; any other value stays as it is."""
    while isinstance(value, list) and len(value) == 1:
        value = value[0]
    return int(value) if isinstance(value, float) and value.is_integer() else value


def read_scalars(value: Any) -> Any:
    """Replace each array of one element in an object by that element, at any depth."""
    if isinstance(value, dict):
        return {key: read_scalars(item) for key, item in value.items()}
    return value[0] if isinstance(value, list) and len(value) == 1 else value


def flatten_array(value: Any) -> list[Any]:
    """Return the elements of nested arrays, or a scalar, as one list."""
    return [element for item in value for element in flatten_array(item)] if isinstance(value, list) else [value]


def drop_empty(message: Json) -> Json:
    """Leave out the keys that have no value."""
    return {key: value for key, value in message.items() if value not in (None, [], {}, [None], "")}
