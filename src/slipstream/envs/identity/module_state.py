"""Variables of modules, classes and functions that a script has set. A worker imports them afresh, and gets these."""

from __future__ import annotations

import enum
import importlib
import inspect
import os
import pickle
import secrets
from collections import deque
from collections.abc import Iterable, Iterator
from contextlib import suppress
from dataclasses import replace
from types import ModuleType

import cloudpickle

from slipstream.config.registry import is_imported_by_path
from slipstream.config.user_code.script import SCRIPT_MODULES
from slipstream.config.user_code.user_objects import ModuleState, SettingKey
from slipstream.envs.core.generators import GENERATORS
from slipstream.envs.core.layers import is_instance
from slipstream.envs.identity.default_arguments import SUFFIX, find_defaults, list_defaults
from slipstream.envs.identity.edited_modules import is_edited
from slipstream.envs.identity.module_source import ALWAYS, read_source
from slipstream.envs.identity.program_edits import find_program_edits
from slipstream.envs.identity.user_modules import ReachedCode, find_reached_code, is_users_module

PROCESS = secrets.token_hex(8)
_applied: dict[str, dict[SettingKey, object]] = {}  # by origin


def identify_process() -> str:
    """Return `ModuleState.origin`."""
    return f"{PROCESS}:{os.getpid()}"


def capture(*things: object) -> ModuleState:
    """The settings of the modules that an environment's code reaches; of installed ones only the constants."""
    return extend(ModuleState(identify_process(), {}), things)


def extend(state: ModuleState, things: Iterable[object]) -> ModuleState:
    """Add the settings of the further modules that these things reach, such as controllers and metrics.

    The module of a FILE.py:NAME is left out, as no program has set its variables.
    """
    reached = find_reached_code(things)
    known = {module for module, _, _ in state.values}
    modules = [
        module for name, module in reached.modules.items() if name not in known and not is_imported_by_path(module)
    ]
    if not modules:
        return state
    authors = _Authors(reached)
    values = dict(state.values)
    chosen = set(state.chosen)
    working = set(state.working)
    for module in modules:
        is_users = is_users_module(module)
        for key, value in list_variables(module):
            is_chosen = authors.is_chosen(module, key, value)
            if not is_chosen and not (_is_setting(key[2], value, is_users) and authors.is_shared(module, key, value)):
                continue
            with suppress(Exception):  # a connection or a lock belongs to its process
                values[key] = cloudpickle.dumps(value)
                if is_chosen:
                    chosen.add(key)
                elif key[2] in authors.mutated:
                    working.add(key)
    edited = (*state.edited, *(module.__name__ for module in modules if is_users_module(module) and is_edited(module)))
    return replace(
        state, values=values, chosen=frozenset(chosen), working=frozenset(working), edited=tuple(dict.fromkeys(edited))
    )


def list_variables(module: ModuleType) -> Iterator[tuple[SettingKey, object]]:
    """List those of a module, and the attributes and default arguments of its classes and functions."""
    owners = {name: each for name, each in vars(module).items() if _is_defined_in(module, each)}
    if is_users_module(module):
        owners |= dict(list_defaults(owners))
    for owner, place in {"": module, **owners}.items():
        if not isinstance(place, enum.EnumMeta):
            yield from (((module.__name__, owner, name), value) for name, value in list(vars(place).items()))


def list_absent_attributes(module: ModuleType, names: Iterable[str]) -> Iterator[tuple[SettingKey, object]]:
    """List those of the dotted `names` that a program had added to a module's classes or functions, with `...`."""
    for name in names:
        place, _, attribute = name.rpartition(".")
        module_name, _, owner = place.rpartition(".")
        found = vars(module).get(owner)
        if module_name == module.__name__ and _is_defined_in(module, found) and attribute not in vars(found):
            yield (module_name, owner, attribute), ...


def _is_defined_in(module: ModuleType, value: object) -> bool:
    return (inspect.isclass(value) or inspect.isfunction(value)) and value.__module__ == module.__name__


def is_alias(name: str, value: object) -> bool:
    """Tell whether a variable selects a class or a function, as ACTIVATION does. A script's setting may reach it."""
    is_definition = inspect.isfunction(value) or inspect.isclass(value)
    return is_definition and getattr(value, "__name__", name) != name and "<" not in getattr(value, "__qualname__", "")


def _is_setting(name: str, value: object, is_users: bool) -> bool:
    if name.startswith("_") or not (is_users or name.isupper()):
        return False
    if inspect.isfunction(value) or inspect.isclass(value):
        return value.__module__ in SCRIPT_MODULES or (is_users and is_alias(name, value))
    return not (isinstance(value, (ModuleType, *GENERATORS)) or hasattr(type(value), "__get__") or is_instance(value))


class _Authors:
    """Tells the values that the program has set from those that the simulator's own code sets as it runs."""

    def __init__(self, reached: ReachedCode) -> None:
        self.sources = {name: read_source(module) for name, module in reached.modules.items()}
        self.program = find_program_edits({str(vars(module).get("__file__")) for module in reached.modules.values()})
        self.used = reached.list_names() | {ALWAYS}
        mutators = (item for source in self.sources.values() for item in source.mutators.items())
        self.mutated = {name for name, functions in mutators if functions & self.used}

    def is_chosen(self, module: ModuleType, key: SettingKey, value: object) -> bool:
        """Tell whether the program has set a variable, itself or through a function of the module."""
        _, owner, name = key
        source = self.sources[module.__name__]
        binders = source.binders.get((bool(owner), name), set())
        is_log = name in self.mutated and isinstance(value, list | set | deque)
        is_counter = name in source.counters and bool(binders & self.used)
        if is_log or is_counter or owner.endswith(SUFFIX) or not _may_be_chosen(module, name, value):
            return False
        is_literal = (owner, name) in source.literals
        if is_literal and _equals_literal(value, source.literals[owner, name]):
            return False
        if self.program.has_set(find_owner(module, key), name, value):
            return True
        if binders & self.used or name in self.mutated:
            return False
        if setters := binders | source.mutators.get(name, set()):
            return bool(setters & self.program.called)
        if any(name in each.adjusted for each in self.sources.values()):
            return False
        return is_literal and _is_setting(name.lstrip("_"), value, is_users_module(module))

    def is_shared(self, module: ModuleType, key: SettingKey, value: object) -> bool:
        """Tell whether workers get a value. Each has its own counters, flags, ports and temporary folders."""
        _, owner, name = key
        source = self.sources[module.__name__]
        is_own_kind = isinstance(value, int | str | os.PathLike)
        if owner.endswith(SUFFIX):
            return not (is_own_kind and name in source.computed_arguments)
        if source.binders.get((bool(owner), name), set()) & self.used:
            return False
        return not (is_own_kind and (owner, name) in source.computed)


def _may_be_chosen(module: ModuleType, name: str, value: object) -> bool:
    """A definition that is still in its place is not, and each worker seeds its own generators."""
    if inspect.isfunction(value):
        return (value.__code__.co_filename, value.__name__) != (vars(module).get("__file__"), name)
    if inspect.isclass(value):
        return (value.__module__, value.__name__) != (module.__name__, name)
    return not (name.startswith("__") or isinstance(value, (ModuleType, *GENERATORS)) or is_instance(value))


def _equals_literal(value: object, literal: object) -> bool:
    with suppress(Exception):  # arrays have no truth value
        return (value == literal) is True
    return False


def find_owner(module: ModuleType, key: SettingKey) -> object:
    """Return the module, or its class, its function or the defaults of that, that has a variable."""
    if key[1].endswith(SUFFIX):
        return find_defaults(module, key[1])
    return vars(module)[key[1]] if key[1] else module


def set_variable(key: SettingKey, value: object) -> object:
    """Set a variable of an imported module, and return the value that it had. `...` stands for none."""
    owner = find_owner(importlib.import_module(key[0]), key)
    own = vars(owner).get(key[2], ...)
    if type(own) is type(value) is dict:  # other names may refer to it
        before = own.copy()
        own.clear()
        own.update(value)
        return before
    if value is not ...:
        setattr(owner, key[2], value)
    elif own is not ...:
        delattr(owner, key[2])
    return own


def apply(state: ModuleState | None) -> dict[SettingKey, object]:
    """Set the captured values in this process, once. Return the module's own values that they have replaced."""
    if state is None or state.origin == identify_process():
        return {}
    if state.origin not in _applied:
        replaced = _applied[state.origin] = {}
        for key, data in state.values.items():
            with suppress(Exception):  # a module that this process cannot import is not in use here
                own = vars(find_owner(importlib.import_module(key[0]), key)).get(key[2], ...)
                value = pickle.loads(data)
                if not _is_equal(value, own):
                    replaced[key] = set_variable(key, value)
    return _applied[state.origin]


def _is_equal(sent: object, own: object) -> bool:
    with suppress(Exception):  # arrays have no truth value
        if type(sent) is type(own) and (sent == own) is True:
            return True
    return bool(cloudpickle.dumps(sent) == cloudpickle.dumps(pickle.loads(cloudpickle.dumps(own))))
