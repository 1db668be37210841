"""A checksum of the code and the settings of an environment or a controller, by which a run sees a change."""

from __future__ import annotations

import dis
import functools
import hashlib
import inspect
import sys
from collections.abc import Iterator
from contextlib import suppress
from types import CodeType
from typing import Any

from slipstream.config import arguments

LIBRARIES = ("gymnasium.", "pettingzoo.", "slipstream.", "builtins", "typing", "abc")  # only their names count


def list_layers(env: object) -> Iterator[Any]:
    """An environment's wrappers from the outside in, then the environment itself."""
    while env is not None:
        yield env
        inner = getattr(env, "__dict__", {})
        env = next((inner[name] for name in ("env", "aec_env") if hasattr(inner.get(name), "step")), None)


def compute_fingerprint(env: object, settings: bool) -> str:
    """`PYTHON:CHECKSUM` of the methods and constants of an environment's classes; comments do not count.

    With `settings`, also of the attributes that are named as parameters of their constructors.
    """
    contents: list[Any] = []
    for layer in list_layers(env):
        contents.append(type(layer).__name__)
        for cls in type(layer).__mro__:
            if not cls.__module__.startswith(LIBRARIES):
                contents += [_summarize_member(name, value) for name, value in sorted(vars(cls).items())]
        if settings:
            contents += _collect_settings(layer)
    return _hash_contents(contents)


def compute_controller_fingerprint(controller: Any) -> str:
    """The same of a controller's code, the numbers that it names, and the arguments of its constructor."""
    given = {}
    if isinstance(controller, functools.partial):
        given = dict(enumerate(controller.args)) | controller.keywords
        controller = controller.func
    owner = controller.__self__ if inspect.ismethod(controller) else controller
    members = [("", owner)]
    if not inspect.isfunction(owner):
        kind = owner if inspect.isclass(owner) else type(owner)
        own_classes = [each for each in kind.__mro__ if not each.__module__.startswith(LIBRARIES)]
        members = [member for each in own_classes for member in sorted(vars(each).items())]
        given = _read_constructor_arguments(kind, owner) | given
    contents = [_summarize_function(value) for _, value in members if inspect.isfunction(value)]
    settings = {name: value for name, value in members if not name.startswith("__")} | given
    return _hash_contents([*contents, _summarize_numbers(settings)])


def _read_constructor_arguments(kind: type, instance: object) -> dict[Any, object]:
    with suppress(ValueError, TypeError):  # no signature
        parameters = inspect.signature(kind).parameters
        attributes = {} if instance is kind else vars(instance)
        return {name: attributes.get(name, parameter.default) for name, parameter in parameters.items()}
    return {}


def _summarize_function(function: Any) -> Any:
    """A variable that the function assigns is its state, and no setting."""
    code = function.__code__
    assigned = {step.argval for step in dis.get_instructions(code) if step.opname in ("STORE_GLOBAL", "STORE_DEREF")}
    variables = {name: function.__globals__.get(name) for name in code.co_names}
    with suppress(ValueError):  # a variable that has no value yet
        variables |= inspect.getclosurevars(function).nonlocals
    settings = {name: value for name, value in variables.items() if name not in assigned}
    defaults = _summarize_constant(function.__defaults__)
    return _summarize_code(code, function.__doc__), defaults, _summarize_numbers(settings)


def _summarize_numbers(values: dict[Any, object]) -> list[tuple[str, float]]:
    return sorted((str(name), float(value)) for name, value in values.items() if isinstance(value, int | float))


def _hash_contents(contents: list[Any]) -> str:
    checksum = hashlib.sha256(repr([part for part in contents if part is not None]).encode()).hexdigest()
    return f"{sys.version_info[0]}.{sys.version_info[1]}:{checksum[:16]}"


def fingerprints_differ(before: str | None, now: str | None) -> bool:
    """Whether two fingerprints are of different environments; those of two versions of Python cannot tell."""
    return bool(before and now and before != now and before.partition(":")[0] == now.partition(":")[0])


def _summarize_member(name: str, value: object) -> Any:
    if inspect.isfunction(value):
        used = {n: value.__globals__.get(n) for n in value.__code__.co_names if n.isupper()}
        return (
            name,
            _summarize_code(value.__code__, value.__doc__),
            _summarize_constant(value.__defaults__),
            [*map(_summarize_constant, used.values())],
        )
    return _summarize_constant(value) if name.isupper() else None


def _summarize_code(code: CodeType, doc: str | None = None) -> Any:
    constants = (
        _summarize_code(c) if isinstance(c, CodeType) else _summarize_constant(c) for c in code.co_consts if c != doc
    )
    return code.co_code, code.co_names, [*constants]


def _summarize_constant(value: object) -> Any:
    """Return immutable plain data unchanged, and None for possible state or a local path."""
    if isinstance(value, frozenset):
        return sorted(map(repr, value))
    if isinstance(value, tuple):
        return [_summarize_constant(v) for v in value]
    return value if isinstance(value, int | float | str) else None


def _collect_settings(layer: object) -> list[Any]:
    settings = []
    with suppress(ValueError, TypeError):  # no signature
        for name in inspect.signature(type(layer).__init__).parameters:
            if name not in ("self", "env", "render_mode", "env_index", "seed"):
                with suppress(arguments.Unstorable, RecursionError):
                    settings.append((name, arguments.encode(vars(layer).get(name, vars(layer).get(f"_{name}")))))
    return settings
