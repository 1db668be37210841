"""A checksum of an environment's code and settings, by which a resumed run sees that it has been changed."""

from __future__ import annotations

import hashlib
import inspect
import sys
from collections.abc import Iterator
from contextlib import suppress
from types import CodeType
from typing import Any

from slipstream.config import arguments

LIBRARIES = ("gymnasium.", "pettingzoo.", "slipstream.", "builtins", "typing", "abc")  # only their names count


def layers(env: object) -> Iterator[Any]:
    """An environment's wrappers from the outside in, then the environment itself."""
    while env is not None:
        yield env
        inner = getattr(env, "__dict__", {})
        env = next((inner[name] for name in ("env", "aec_env") if hasattr(inner.get(name), "step")), None)


def fingerprint(env: object, settings: bool) -> str:
    """`PYTHON:CHECKSUM` of the methods and constants of an environment's classes; comments do not count.

    With `settings`, also of the attributes that are named as parameters of their constructors.
    """
    contents: list[Any] = []
    for layer in layers(env):
        contents.append(type(layer).__name__)
        for cls in type(layer).__mro__:
            if not cls.__module__.startswith(LIBRARIES):
                contents += [_member(name, value) for name, value in sorted(vars(cls).items())]
        if settings:
            contents += _settings(layer)
    checksum = hashlib.sha256(repr([part for part in contents if part is not None]).encode()).hexdigest()
    return f"{sys.version_info[0]}.{sys.version_info[1]}:{checksum[:16]}"


def differ(before: str | None, now: str | None) -> bool:
    """Whether two fingerprints are of different environments; those of two versions of Python cannot tell."""
    return bool(before and now and before != now and before.partition(":")[0] == now.partition(":")[0])


def _member(name: str, value: object) -> Any:
    if inspect.isfunction(value):
        used = {n: value.__globals__.get(n) for n in value.__code__.co_names if n.isupper()}
        return name, _code(value.__code__, value.__doc__), _plain(value.__defaults__), [*map(_plain, used.values())]
    return _plain(value) if name.isupper() else None


def _code(code: CodeType, doc: str | None = None) -> Any:
    constants = (_code(c) if isinstance(c, CodeType) else _plain(c) for c in code.co_consts if c != doc)
    return code.co_code, code.co_names, [*constants]


def _plain(value: object) -> Any:
    """Immutable plain data as itself; what may be state, or a path of this machine, as nothing."""
    if isinstance(value, frozenset):
        return sorted(map(repr, value))
    if isinstance(value, tuple):
        return [_plain(v) for v in value]
    return value if isinstance(value, int | float | str) else None


def _settings(layer: object) -> list[Any]:
    settings = []
    with suppress(ValueError, TypeError):  # no signature
        for name in inspect.signature(type(layer).__init__).parameters:
            if name not in ("self", "env", "render_mode", "env_index", "seed"):
                with suppress(arguments.Unstorable, RecursionError):
                    settings.append((name, arguments.encode(vars(layer).get(name, vars(layer).get(f"_{name}")))))
    return settings
