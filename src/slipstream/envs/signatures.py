"""The keyword arguments that an environment's class or function takes."""

from __future__ import annotations

import functools
import inspect
from collections.abc import Callable, Mapping
from contextlib import suppress

from slipstream.envs.factories import Named
from slipstream.envs.families.gym import EnvFactory

OF_GYM_MAKE = {"max_episode_steps", "disable_env_checker", "render_mode"}


def list_keywords(factory: object) -> set[str] | None:
    """Return their names, or None if it may take any."""
    if isinstance(factory, Named):
        return list_keywords(factory.target())
    if isinstance(factory, EnvFactory):
        own = list_keywords(factory.target())
        return None if own is None else own | OF_GYM_MAKE
    if isinstance(factory, functools.partial):
        return list_keywords(factory.func)
    if inspect.isclass(factory):
        return _list_constructor_keywords(factory)
    if not callable(factory):
        return None
    names, takes_any = _read_signature(factory)
    return None if takes_any else names


def find_parameters(factory: object) -> Mapping[str, inspect.Parameter] | None:
    """Return those of the user's own class or function, behind our factories; None if they cannot be read."""
    with suppress(AttributeError, TypeError, ValueError):
        while type(factory).__module__.startswith("slipstream."):
            factory = factory.target()  # type: ignore[attr-defined]
        return inspect.signature(factory).parameters  # type: ignore[arg-type]
    return None


def _list_constructor_keywords(cls: type) -> set[str] | None:
    """A constructor passes its `**kwargs` on to that of its superclass, if there is one."""
    names: set[str] = set()
    takes_any = False
    for each in cls.__mro__[:-1]:
        if "__init__" in vars(each):
            own, takes_any = _read_signature(vars(each)["__init__"])
            names |= own
            if not takes_any:
                break
    return None if takes_any else names


def _read_signature(function: Callable[..., object]) -> tuple[set[str], bool]:
    try:
        parameters = inspect.signature(function).parameters.values()
    except (TypeError, ValueError):  # a compiled one
        return set(), True
    return {each.name for each in parameters}, any(each.kind is each.VAR_KEYWORD for each in parameters)
