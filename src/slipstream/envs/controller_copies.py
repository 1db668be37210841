"""Copies a controller with its state, wherever that is: in an object, behind a method or a partial, or in a closure."""

from __future__ import annotations

import copy
import dis
import functools
import inspect
import types
from collections.abc import Callable
from contextlib import suppress
from typing import Any

from slipstream.envs.core import instances
from slipstream.envs.core.generators import list_generators
from slipstream.envs.core.open_envs import OPEN

Memo = dict[int, Any]  # of `copy.deepcopy`


def copy_controller(controller: Any) -> tuple[Any, list[object]]:
    """Return a copy, and the objects in it that may have a `reset`; raises whatever copying raises."""
    memo: Memo = dict(OPEN)  # a controller may read the environment that it controls
    # Copies of a generator would give every episode the same random numbers.
    generators = list_generators([*list_owners(controller), *_list_arguments(controller)])
    memo |= {id(generator): generator for generator in generators}
    made = _copy_callable(controller, memo)
    return made, list_owners(made)


def list_owners(controller: Any) -> list[object]:
    """List the objects that hold a controller's state."""
    if isinstance(controller, functools.partial):
        return [*list_owners(controller.func), *filter(_is_helper, _list_arguments(controller))]
    if inspect.ismethod(controller):
        return [controller.__self__]
    if inspect.isfunction(controller):
        variables = (*_read_closure(controller).values(), *_read_globals(controller).values())
        return list(filter(_is_helper, variables))
    return [controller]


def is_environment(thing: object) -> bool:
    """Tell an environment from a controller, which may have `step` and `reset` too."""
    return instances.is_instance(thing) and hasattr(thing, "observation_space")


def _list_arguments(controller: object) -> list[object]:
    return [*controller.args, *controller.keywords.values()] if isinstance(controller, functools.partial) else []


def _copy_callable(controller: Any, memo: Memo) -> Any:
    if isinstance(controller, functools.partial):
        arguments, keywords = copy.deepcopy((controller.args, controller.keywords), memo)
        return functools.partial(_copy_callable(controller.func, memo), *arguments, **keywords)
    if inspect.isfunction(controller):
        return _copy_function(controller, memo)
    return copy.deepcopy(controller, memo)


def _copy_function(function: Any, memo: Memo) -> Callable[..., Any]:
    """Give a function its own helpers, as in `lambda obs: pid(obs[0])`, and its own `nonlocal` variables.

    It shares all other variables, such as a table or a list that collects its calls.
    """
    code = function.__code__
    assigned = _list_assigned_variables(code)
    own_cells = {
        name: types.CellType(copy.deepcopy(value, memo))
        for name, value in _read_closure(function).items()
        if name in assigned or _is_helper(value)
    }
    own_globals = {
        name: copy.deepcopy(value, memo) for name, value in _read_globals(function).items() if _is_helper(value)
    }
    if not (own_cells or own_globals):
        return function  # type: ignore[no-any-return]
    cells = zip(code.co_freevars, function.__closure__ or (), strict=True)
    closure = tuple(own_cells.get(name, cell) for name, cell in cells)
    namespace = function.__globals__ | own_globals if own_globals else function.__globals__
    made = types.FunctionType(code, namespace, function.__name__, function.__defaults__, closure)
    made.__kwdefaults__ = function.__kwdefaults__
    return made


@functools.lru_cache(maxsize=64)
def _list_assigned_variables(code: types.CodeType) -> set[str]:
    return {step.argval for step in dis.get_instructions(code) if step.opname == "STORE_DEREF"}


def _read_closure(function: Any) -> dict[str, object]:
    values = {}
    for name, cell in zip(function.__code__.co_freevars, function.__closure__ or (), strict=True):
        with suppress(ValueError):  # it has no value yet
            values[name] = cell.cell_contents
    return values


def _read_globals(function: Any) -> dict[str, object]:
    return {name: function.__globals__[name] for name in function.__code__.co_names if name in function.__globals__}


def _is_helper(value: object) -> bool:
    """Tell whether a variable is itself a controller with state, which its method `reset` shows."""
    if inspect.isclass(value) or inspect.ismodule(value) or is_environment(value):
        return False
    return callable(inspect.getattr_static(value, "reset", None))
