"""Copies a module of the user's so that the copy computes with its own layers and keeps its hooks."""

from __future__ import annotations

import functools
import types
from collections.abc import Callable
from contextlib import suppress
from copy import deepcopy
from typing import Any, TypeVar

from torch import Tensor, device, nn

Module = TypeVar("Module", bound=nn.Module)
Memo = dict[int, Any]
OF_TORCH = frozenset(vars(nn.Module()))
PLAIN = (bool, int, float, str, type(None), nn.Module, nn.Parameter)


def copy_module(original: Module) -> Module:
    """Copy a module. `deepcopy` alone leaves a lambda with the original's layers, and drops the hooks of parameters.

    An attribute that cannot be copied, such as a lock, is shared.
    """
    memo: Memo = {}
    for part in original.modules():
        for value in [*vars(part).values(), *part.buffers(recurse=False)]:
            _prepare_value(value, memo)
    copied = deepcopy(original, memo)
    for part in copied.modules():
        _rebind_items(vars(part), memo)
    for source, parameter in zip(original.parameters(), copied.parameters(), strict=True):
        for hook in list_hooks(source):
            parameter.register_hook(_rebind_function(hook, memo))  # type: ignore[no-untyped-call]
    return copied


def move_module(module: Module, to: device | str) -> Module:
    """Move a module to a device, with the tensors that the user's layers hold as plain attributes."""
    for part in module.to(to).modules():
        if not type(part).__module__.startswith(("torch.", "slipstream.")):
            attributes = vars(part)
            attributes |= {name: _move_value(attributes[name], to) for name in attributes.keys() - OF_TORCH}
    return module


def _move_value(value: Any, to: device | str) -> Any:
    if isinstance(value, Tensor) and not isinstance(value, nn.Parameter):
        return value.to(to)
    if type(value) is tuple and any(isinstance(item, Tensor) for item in value):
        return tuple(_move_value(item, to) for item in value)
    if isinstance(value, dict | list):  # in place, as a closure may hold it too
        for key, item in list(value.items() if isinstance(value, dict) else enumerate(value)):
            if (moved := _move_value(item, to)) is not item:
                value[key] = moved
    return value


def list_hooks(parameter: Tensor) -> list[Callable[..., Any]]:
    """List the functions that `register_hook` has given a parameter."""
    return list((parameter._backward_hooks or {}).values())


def _prepare_value(value: object, memo: Memo) -> None:
    """Decide the copy of what `deepcopy` refuses."""
    if isinstance(value, PLAIN) or callable(value):
        return
    if isinstance(value, Tensor):
        if not value.is_leaf:
            memo[id(value)] = value.detach().clone()
    elif isinstance(value, dict | list | tuple | set):
        for item in value.values() if isinstance(value, dict) else value:
            _prepare_value(item, memo)
    elif _is_uncopyable(value):
        memo[id(value)] = value


def _is_uncopyable(value: object) -> bool:
    with suppress(Exception):
        deepcopy(value)
        return False
    return True


def _rebind_items(items: dict[Any, Any] | list[Any], memo: Memo) -> None:
    for key, value in list(items.items() if isinstance(items, dict) else enumerate(items)):
        if isinstance(value, dict | list):
            _rebind_items(value, memo)
        elif (rebound := _rebind_function(value, memo)) is not value:
            items[key] = rebound


def _rebind_function(function: Any, memo: Memo) -> Any:
    """Give a function the copies of the layers that it has captured; any other value is returned as it is."""
    if type(function) is tuple and any(map(callable, function)):
        return tuple(_rebind_function(each, memo) for each in function)
    if isinstance(function, functools.partial):
        return functools.partial(_rebind_function(function.func, memo), *function.args, **function.keywords)
    if isinstance(function, types.MethodType) and id(function.__self__) in memo:
        return types.MethodType(function.__func__, memo[id(function.__self__)])
    if not isinstance(function, types.FunctionType) or not (function.__closure__ or function.__defaults__):
        return function
    cells = tuple(_rebind_cell(cell, memo) for cell in function.__closure__ or ())
    defaults = tuple(memo.get(id(each), each) for each in function.__defaults__ or ())
    rebound = types.FunctionType(function.__code__, function.__globals__, function.__name__, defaults, cells)
    rebound.__kwdefaults__ = function.__kwdefaults__
    return rebound


def _rebind_cell(cell: types.CellType, memo: Memo) -> types.CellType:
    with suppress(ValueError):  # the cell is empty
        if id(cell.cell_contents) in memo:
            return types.CellType(memo[id(cell.cell_contents)])
    return cell
