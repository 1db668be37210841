"""The Python values that a recorded function may have read, and that its graph would keep for ever."""

from __future__ import annotations

import operator
import site
import sys
import sysconfig
from collections import deque
from collections.abc import Iterable, Mapping
from itertools import chain
from pathlib import Path
from types import FunctionType, ModuleType, SimpleNamespace
from typing import Any

import numpy as np
from torch import nn
from torch.distributions import Distribution

MAX_DEPTH = 6  # of containers and objects within each other; the layers of a network do not count
MAX_ENTRIES = 1_000  # of a container whose entries are followed, or of an array whose values are
USUAL_ATTRIBUTES = frozenset(vars(nn.Module()))
LIBRARIES = (sysconfig.get_path("stdlib"), *site.getsitepackages(), str(Path(__file__).parents[2]))


def _is_users(module_name: str) -> bool:
    module = sys.modules.get(module_name)
    file = vars(module).get("__file__") if module else None
    return module is None or module_name == "__main__" or (bool(file) and not str(file).startswith(LIBRARIES))


class PythonState:
    """The entries of all containers, objects, classes and modules of the user's that the roots lead to."""

    def __init__(self, roots: Mapping[str, object]) -> None:
        self.places: list[tuple[str, Any, Any, Any]] = []  # a name, an owner, its entries, and their copy
        self.arrays: list[tuple[str, np.ndarray[Any, Any], bytes]] = []
        self.seen: set[int] = set()
        for name, root in roots.items():
            self._visit(name, root, MAX_DEPTH)
        self.views = [_view_values(entries) for _, _, entries, _ in self.places]
        self.values = list(chain.from_iterable(self.views))

    def _visit(self, name: str, value: Any, depth: int) -> None:
        if id(value) in self.seen or not depth:
            return
        self.seen.add(id(value))
        if isinstance(value, np.ndarray) and value.size <= MAX_ENTRIES:
            self.arrays.append((name, value, value.tobytes()))
        elif isinstance(value, nn.Module):
            self._visit_layer(name, value)
        elif isinstance(value, dict | list | deque | set):
            self._follow(name, value, value, depth)
        elif isinstance(value, tuple):
            for each in value[:MAX_ENTRIES]:
                self._visit(name, each, depth - 1)
        elif isinstance(value, FunctionType):
            self._visit_function(value, depth)
        elif isinstance(value, ModuleType | type):
            if _is_users(value.__module__ if isinstance(value, type) else value.__name__):
                self._follow(name, value, vars(value), depth)
        elif hasattr(value, "__dict__") and (isinstance(value, SimpleNamespace) or _is_users(type(value).__module__)):
            self._follow(name, value, vars(value), depth)
            self._visit(name, type(value), depth - 1)

    def _visit_layer(self, name: str, layer: nn.Module) -> None:
        attributes = vars(layer)
        for entries in (attributes, layer._parameters, layer._buffers):
            self.places += [(name, entries, entries, dict(entries))] if entries else []
        for key, value in (attributes | layer._modules).items():
            if key not in USUAL_ATTRIBUTES:
                self._visit(f"{name}.{key}", value, MAX_DEPTH - 1)
        if _is_users(type(layer).__module__):  # its methods lead to the whole script, which changes during a run
            self._follow(name, type(layer), vars(type(layer)), 1)

    def _visit_function(self, function: FunctionType, depth: int) -> None:
        """The root is the loss, also a built-in one. The globals of a script hold all that it does beside the run."""
        is_root = depth == MAX_DEPTH
        if not (is_root or _is_users(function.__module__)):
            return
        if (is_root or function.__module__ != "__main__") and id(function.__globals__) not in self.seen:
            self.seen.add(id(function.__globals__))
            self._follow("", function.__globals__, function.__globals__, depth)
        self._follow(function.__name__, function, vars(function), depth)
        self._visit(function.__name__, function.__defaults__, depth - 1)
        for name, cell in zip(function.__code__.co_freevars, function.__closure__ or (), strict=True):
            self._follow(name, None, CellContents(cell), depth)

    def _follow(self, name: str, owner: object, entries: Any, depth: int) -> None:
        copy = dict(entries) if isinstance(entries, Mapping) else list(entries)
        self.places.append((name, owner, entries, copy))
        for key, value in _list_entries(copy)[:MAX_ENTRIES]:
            if not str(key).startswith("__"):
                self._visit(_join(name, key), value, depth - 1)

    def find_change(self) -> str:
        """Name a value that is no longer the same; the text is empty if there is none."""
        now = list(chain.from_iterable(self.views))
        if len(now) != len(self.values) or not all(map(operator.is_, now, self.values)):
            for name, _, entries, copy in self.places:
                if (key := _find_changed_key(entries, copy)) is not None:
                    return _join(name, key)
            self.values = now
        return next((name for name, array, before in self.arrays if array.tobytes() != before), "")

    def restore(self) -> None:
        """Take back what a recording has stored, such as tensors without values."""
        for _, owner, entries, copy in self.places:
            if isinstance(entries, dict):
                for key in entries.keys() - copy.keys():
                    del entries[key]
                entries.update(copy)
            elif isinstance(owner, type):
                for key in [key for key in copy if entries.get(key) is not copy[key]]:
                    setattr(owner, key, copy[key])
            elif isinstance(entries, CellContents) and copy:
                entries.cell.cell_contents = copy[0]
            elif isinstance(entries, list | deque) and _find_changed_key(entries, copy) is not None:
                entries.clear()
                entries.extend(copy)


class CellContents:
    """A variable of a closure, as a container."""

    def __init__(self, cell: Any) -> None:
        self.cell = cell

    def __iter__(self) -> Any:
        try:
            return iter([self.cell.cell_contents])
        except ValueError:  # it has no value yet
            return iter(())


def _view_values(entries: Any) -> Iterable[object]:
    return entries.values() if isinstance(entries, Mapping) else entries  # type: ignore[no-any-return]


def _list_entries(entries: Any) -> list[tuple[object, object]]:
    return list(entries.items() if isinstance(entries, Mapping) else enumerate(entries))


def _join(name: str, key: object) -> str:
    return f"{name}.{key}".lstrip(".") if isinstance(key, str) else name


def _find_changed_key(entries: Any, copy: Any) -> object:
    """Python itself adds names such as `__slotnames__`, and a module may keep the distribution of its last call."""
    now, before = dict(_list_entries(entries)), dict(_list_entries(copy))
    for key in now | before:
        is_same = key in now and key in before and now[key] is before[key]
        if not (is_same or str(key).startswith("__") or isinstance(now.get(key), Distribution)):
            return key
    return None
