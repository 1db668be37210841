"""Module constants and class attributes that a script has set. A worker imports their modules afresh, and gets them."""

from __future__ import annotations

import ast
import enum
import functools
import importlib
import inspect
import os
import pickle
import secrets
import sys
import sysconfig
from collections.abc import Iterable, Iterator
from contextlib import suppress
from dataclasses import replace
from pathlib import Path
from types import ModuleType
from typing import Any

import cloudpickle
import gymnasium as gym

from slipstream.config.script import SCRIPT_MODULES
from slipstream.config.user_objects import ModuleState
from slipstream.envs.core.edited_modules import is_edited
from slipstream.envs.core.generators import GENERATORS
from slipstream.envs.core.instances import Instance, is_instance, list_layers

PROCESS = secrets.token_hex(8)
STANDARD = sysconfig.get_paths()["stdlib"]
_applied: dict[str, tuple[list[str], list[str]]] = {}  # by origin


def capture(env: object) -> ModuleState:
    """The public values of the modules that an environment's code reaches; of installed ones only the constants."""
    return _capture_modules(find_user_modules(env))


def extend(state: ModuleState, things: Iterable[object]) -> ModuleState:
    """Add the values of the further modules that these things reach, such as controllers and metrics."""
    known = {module for module, _, _ in state.values}
    reached = {module.__name__: module for thing in things for module in find_user_modules(thing)}
    more = _capture_modules([module for name, module in reached.items() if name not in known])
    return replace(state, values=state.values | more.values, edited=tuple(dict.fromkeys(state.edited + more.edited)))


def _capture_modules(modules: list[ModuleType]) -> ModuleState:
    values = {}
    for module in modules:
        classes = {n: c for n, c in vars(module).items() if inspect.isclass(c) and c.__module__ == module.__name__}
        for owner, place in {"": module, **classes}.items():
            for name, value in () if isinstance(place, enum.EnumMeta) else list(vars(place).items()):
                if not name.startswith("_") and (name.isupper() or is_users_module(module)) and _is_setting(value):
                    with suppress(Exception):  # a connection or a lock belongs to its process
                        values[module.__name__, owner, name] = cloudpickle.dumps(value)
    edited = tuple(module.__name__ for module in modules if is_users_module(module) and is_edited(module))
    return ModuleState(f"{PROCESS}:{os.getpid()}", values, edited)


def is_users_module(module: ModuleType) -> bool:
    """Tell whether a module is a file of the user's, rather than an installed one."""
    file = vars(module).get("__file__") or ""
    installed = "-packages" in file or file.startswith(STANDARD) or module.__name__.partition(".")[0] == "slipstream"
    return file.endswith(".py") and not installed and not _is_distributed(module.__name__, Path(file))


def _is_distributed(name: str, file: Path) -> bool:
    """Tell whether pip has installed a module, into any folder: a distribution there lists its file."""
    depth = name.count(".") + (file.name == "__init__.py")
    if depth >= len(file.parents):
        return False
    folder = file.parents[depth]
    return file.relative_to(folder).as_posix() in _list_distributed_files(folder)


@functools.cache
def _list_distributed_files(folder: Path) -> frozenset[str]:
    files: set[str] = set()
    for record in folder.glob("*.dist-info/RECORD"):
        with suppress(OSError):
            files.update(line.partition(",")[0] for line in record.read_text("utf-8", "replace").splitlines())
    return frozenset(files)


def _is_setting(value: object) -> bool:
    if inspect.isfunction(value) or inspect.isclass(value):
        return value.__module__ in SCRIPT_MODULES  # the script has put its own there
    return not (isinstance(value, (ModuleType, *GENERATORS)) or hasattr(type(value), "__get__") or is_instance(value))


def find_user_modules(env: object) -> list[ModuleType]:
    """The user's modules that an environment refers to, directly or not, and the modules of environment classes."""
    modules, seen, todo = {}, {}, [env]
    while todo:
        if id(thing := todo.pop()) in seen:
            continue
        seen[id(thing)] = thing
        if inspect.isclass(thing) or inspect.isfunction(thing) or inspect.ismodule(thing):
            name = thing.__name__ if inspect.ismodule(thing) else thing.__module__
            if name not in SCRIPT_MODULES and (module := sys.modules.get(name)) is not None:
                if is_users_module(module) or (inspect.isclass(thing) and hasattr(thing, "step")):
                    modules[name] = module
                if not is_users_module(module):
                    continue
        with suppress(Exception):  # such as a proxy that raises for any attribute
            todo += _list_references(thing)
    return list(modules.values())


def _list_references(thing: Any) -> Iterator[object]:
    if isinstance(thing, str):  # an id, or module:Name
        spec = gym.registry.get(thing.rpartition(":")[2])
        entry = spec.entry_point if spec is not None else thing
        module, _, name = str(entry).partition(":")
        yield entry if callable(entry) else vars(sys.modules[module])[name]
    elif isinstance(thing, Instance):
        yield from map(type, list_layers(thing.env))
    elif isinstance(thing, functools.partial):
        yield from (thing.func, *thing.args, *thing.keywords.values())
    elif inspect.ismethod(thing):
        yield from (thing.__func__, thing.__self__)
    elif inspect.isfunction(thing):
        codes = [thing.__code__]
        for code in codes:
            codes += filter(inspect.iscode, code.co_consts)
            yield from (
                *code.co_consts,
                *map(thing.__globals__.get, code.co_names),
                *map(sys.modules.get, code.co_names),
            )
        yield from (cell.cell_contents for cell in thing.__closure__ or ())
    elif inspect.isclass(thing):
        yield from (*thing.__mro__, *vars(thing).values())
    elif inspect.ismodule(thing):
        yield from vars(thing).values() if thing.__name__ not in SCRIPT_MODULES else ()
    elif isinstance(thing, property | staticmethod | classmethod):
        yield thing.fget if isinstance(thing, property) else thing.__func__
    else:
        yield type(thing)


def apply(state: ModuleState | None) -> tuple[list[str], list[str]]:
    """Set the captured module values in this process, once. Return the names that were set, and those that were not."""
    if state is None or state.origin == f"{PROCESS}:{os.getpid()}":
        return [], []
    if state.origin not in _applied:
        taken, left = _applied[state.origin] = [], []
        for key, data in state.values.items():
            with suppress(Exception):  # a module that this process cannot import is not in use here
                module = importlib.import_module(key[0])
                owner, name = vars(module)[key[1]] if key[1] else module, key[2]
                value, own = pickle.loads(data), vars(owner).get(name, ...)
                if _is_equal(value, own):
                    continue
                if keeps := _is_process_state(module, key[1], name, value):
                    pass
                elif type(own) is type(value) is dict:  # other names may refer to it
                    own.clear()
                    own.update(value)
                else:
                    setattr(owner, name, value)
                (left if keeps else taken).append(".".join(filter(None, key)))
    return _applied[state.origin]


def _is_equal(sent: object, own: object) -> bool:
    with suppress(Exception):  # arrays have no truth value
        if type(sent) is type(own) and (sent == own) is True:
            return True
    return bool(cloudpickle.dumps(sent) == cloudpickle.dumps(pickle.loads(cloudpickle.dumps(own))))


def _is_process_state(module: ModuleType, owner: str, name: str, value: object) -> bool:
    """Whether the module's own code decides a value, as it does a counter, a flag, a port or a temporary folder."""
    try:
        tree = ast.parse(inspect.getsource(module))
    except (OSError, TypeError):
        return False
    for node in ast.walk(tree):
        if isinstance(node, ast.Global) and not owner and name in node.names:
            return True
        stored = isinstance(node, ast.Attribute) and node.attr == name and isinstance(node.ctx, ast.Store)
        if owner and stored and ast.unparse(node) != f"self.{name}":
            return True
    body = next((node.body for node in tree.body if isinstance(node, ast.ClassDef) and node.name == owner), tree.body)
    statements = (node for node in body if isinstance(node, ast.Assign | ast.AnnAssign))
    assigned = (expression for node in statements for target, expression in _list_assignments(node) if target == name)
    computed = any(isinstance(node, ast.Call) for expression in assigned for node in ast.walk(expression))
    return computed and isinstance(value, int | str | os.PathLike)


def _list_assignments(node: ast.Assign | ast.AnnAssign) -> Iterator[tuple[str, ast.AST]]:
    """Each name that a statement binds, with its expression."""
    for target in node.targets if isinstance(node, ast.Assign) else [node.target]:
        names = target.elts if isinstance(target, ast.Tuple) else [target]
        value = node.value or ast.Constant(None)
        values = value.elts if isinstance(value, ast.Tuple) and len(names) > 1 else [value] * len(names)
        yield from zip(map(ast.unparse, names), values, strict=False)
