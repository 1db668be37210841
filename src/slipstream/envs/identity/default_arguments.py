"""The default arguments of a module's functions, as variables. An import copies them from a script's settings."""

from __future__ import annotations

import inspect
from collections.abc import Iterator
from numbers import Number
from operator import attrgetter
from types import FunctionType, ModuleType, NoneType
from typing import Any

SUFFIX = "()"  # after the path of a function, which then stands for its defaults


class Defaults:
    """Has an attribute for each default of a function. Mutable ones are left out, as other names may refer to them."""

    __slots__ = ("__dict__", "_function")
    _function: Any

    def __init__(self, function: FunctionType) -> None:
        object.__setattr__(self, "_function", function)
        defaults = _read_positional_defaults(function) | (function.__kwdefaults__ or {})
        vars(self).update({name: value for name, value in defaults.items() if _is_immutable(value)})

    def __setattr__(self, name: str, value: object) -> None:
        positional = _read_positional_defaults(self._function)
        if name in positional:
            self._function.__defaults__ = tuple((positional | {name: value}).values())
        else:
            self._function.__kwdefaults__ = (self._function.__kwdefaults__ or {}) | {name: value}
        vars(self)[name] = value


def find_defaults(module: ModuleType, owner: str) -> Defaults:
    """Return those of a name of `list_defaults`."""
    return Defaults(_unwrap_function(attrgetter(owner.removesuffix(SUFFIX))(module)))


def list_defaults(definitions: dict[str, object]) -> Iterator[tuple[str, Defaults]]:
    """List those of these functions, and of the methods of these classes."""
    for name, definition in definitions.items():
        members = {name: definition}
        if inspect.isclass(definition):
            members = {f"{name}.{key}": each for key, each in vars(definition).items()}
        for path, member in members.items():
            is_routine = isinstance(member, FunctionType | staticmethod | classmethod)
            if is_routine and inspect.isfunction(function := _unwrap_function(member)):
                yield path + SUFFIX, Defaults(function)


def _unwrap_function(member: object) -> FunctionType:
    return inspect.unwrap(getattr(member, "__func__", member))  # type: ignore[arg-type, no-any-return]


def _read_positional_defaults(function: FunctionType) -> dict[str, object]:
    values = function.__defaults__ or ()
    count = function.__code__.co_argcount
    return dict(zip(function.__code__.co_varnames[count - len(values) : count], values, strict=False))


def _is_immutable(value: object) -> bool:
    if isinstance(value, tuple):
        return all(map(_is_immutable, value))
    return isinstance(value, Number | str | NoneType | type | FunctionType)
