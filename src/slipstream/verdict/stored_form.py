"""Converts records and decisions to what JSON holds, and back, by the annotations of their fields."""

from __future__ import annotations

import math
from dataclasses import MISSING, Field, fields, is_dataclass
from enum import Enum
from functools import cache
from types import NoneType, UnionType
from typing import Any, TypeVar, Union, cast, get_args, get_origin, get_type_hints

import numpy as np

Value = TypeVar("Value")


def encode(value: object) -> Any:
    """Leave out the fields that have their defaults. A number that is not finite becomes text, as JSON has none."""
    if is_dataclass(value):
        given = [each.name for each in fields(value) if not _is_default(vars(value)[each.name], each)]
        return {name: encode(vars(value)[name]) for name in given}
    if isinstance(value, dict):
        if all(isinstance(key, str) for key in value):
            return {key: encode(item) for key, item in value.items()}
        return encode(list(value.items()))
    if isinstance(value, list | tuple):
        return [encode(item) for item in value]
    if isinstance(value, np.generic):
        return encode(value.item())
    if isinstance(value, Enum):
        return value.value
    return str(value) if isinstance(value, float) and not math.isfinite(value) else value


def _is_default(value: object, field: Field[object]) -> bool:
    if is_dataclass(value):  # equal players may have other names
        return False
    default = field.default if field.default_factory is MISSING else field.default_factory()
    return bool(value == default or (value != value and default != default))


def decode(kind: type[Value], stored: object) -> Value:
    """Rebuild a value, without the keys that are no fields; raises TypeError or ValueError if it is damaged."""
    return cast(Value, _decode(kind, stored))


def _decode(kind: Any, stored: Any) -> object:
    origin = get_origin(kind)
    arguments = get_args(kind)
    if origin in (Union, UnionType):
        return None if stored is None else _decode(next(each for each in arguments if each is not NoneType), stored)
    if origin is dict:
        items = stored.items() if isinstance(stored, dict) else stored
        return {_decode(arguments[0], key): _decode(arguments[1], item) for key, item in items}
    if origin in (list, tuple):
        return origin(_decode(arguments[0], item) for item in stored)
    if isinstance(kind, type) and is_dataclass(kind):
        kinds = _list_field_types(kind)
        return kind(**{name: _decode(kinds[name], item) for name, item in dict(stored).items() if name in kinds})
    is_converted = kind is float or (isinstance(kind, type) and issubclass(kind, Enum))
    return kind(stored) if is_converted else stored


_list_field_types = cache(get_type_hints)
