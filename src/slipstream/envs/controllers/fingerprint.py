"""A checksum of a controller's code and settings, by which a policy sees a change that its sample does not show.

It covers the functions and classes of the controller's module that the controller names, and all numbers that these
read: alone, in arrays, in containers and in plain records. A variable that the code changes is state, and no setting.
The wide checksum follows the controller into the user's other modules, and covers texts that are single words.
"""

from __future__ import annotations

import dataclasses
import dis
import functools
import inspect
import sys
import zlib
from collections import defaultdict
from collections.abc import Iterator
from contextlib import suppress
from types import CodeType, ModuleType, SimpleNamespace
from typing import Any

import gymnasium
import numpy as np

from slipstream.config.user_code.script import SCRIPT_MODULES
from slipstream.envs.identity.fingerprint import LIBRARIES, hash_contents, summarize_code
from slipstream.envs.identity.user_modules import is_users_module

MAX_DEPTH = 6  # of containers, which may contain themselves
CLOSED_TYPES = (int, float, str, dict, np.ndarray, type, ModuleType)
ATTRIBUTE_LOADS = ("LOAD_METHOD", "LOAD_ATTR")
MUTATORS = frozenset(
    ("add", "append", "clear", "extend", "fill", "insert", "pop", "popitem", "remove", "setdefault", "sort", "update")
)


def compute_controller_fingerprint(controller: Any, is_wide: bool = False) -> str:
    """Return `PYTHON:CHECKSUM`."""
    given = {}
    if isinstance(controller, functools.partial):
        given = dict(enumerate(controller.args)) | controller.keywords
    owner, first = _find_owner(controller)
    if inspect.isclass(first):
        given = _read_constructor_arguments(first, owner) | given
    definitions = _list_definitions(first, is_wide)
    functions = list(filter(inspect.isfunction, definitions))
    state = {name for function in functions for name in _list_changed_names(function.__code__)}
    code = [summarize_code(function.__code__, function.__doc__) for function in functions]
    settings = [_summarize_value(_read_variables(each, is_wide), state, is_wide) for each in definitions]
    return hash_contents([code, settings, _summarize_value(given, state, is_wide)])


def identify_hidden_settings(controller: Any) -> dict[str, str]:
    """Return a checksum of each free variable and attribute of a controller's functions, which an import resets."""
    functions = list(filter(inspect.isfunction, _list_definitions(_find_owner(controller)[1], is_wide=True)))
    state = {name for function in functions for name in _list_changed_names(function.__code__)}
    summaries = defaultdict(set)
    for function in functions:
        variables = dict(vars(function))
        with suppress(ValueError):  # a variable that has no value yet
            variables |= inspect.getclosurevars(function).nonlocals
        for name, value in variables.items():
            if not (name in state or name.startswith("__") or inspect.isroutine(value) or inspect.isclass(value)):
                summary = _summarize_value(_open_objects(value, set()), state, is_wide=True)
                summaries[f"{function.__qualname__}.{name}"].add(repr(summary))
    return {name: hash_contents(sorted(each)) for name, each in summaries.items()}


def is_users_code(value: object) -> bool:
    """Tell whether it is a function or a class of the script, or of one of the user's modules."""
    return (inspect.isfunction(value) or inspect.isclass(value)) and _is_users_own(value)


def _is_users_own(definition: Any) -> bool:
    """A definition of the script counts in a worker too, which has another main module."""
    return definition.__module__ in SCRIPT_MODULES or _is_users_helper(definition)


def _open_objects(value: object, opened: set[int], depth: int = MAX_DEPTH) -> object:
    """Replace each object once by its attributes; one of a library by its public ones, which are not opened."""
    if isinstance(value, list | tuple):
        value = dict(enumerate(value))
    elif hasattr(value, "__dict__") and not isinstance(value, CLOSED_TYPES):
        if id(value) in opened:  # the nodes of a graph refer to each other
            return None
        opened.add(id(value))
        if not (isinstance(value, SimpleNamespace) or _is_users_own(type(value))):
            return {name: each for name, each in vars(value).items() if not name.startswith("_")}
        value = vars(value)
    if depth and isinstance(value, dict):
        return {key: _open_objects(each, opened, depth - 1) for key, each in value.items()}
    return value


def list_unread_parameters(controller: Any) -> set[str]:
    """List the names that a controller's functions have as parameters, and that none of them reads."""
    codes = [each.__code__ for each in _list_definitions(_find_owner(controller)[1]) if inspect.isfunction(each)]
    named: set[str] = set()
    for step in (step for code in codes for step in _list_instructions(code)):
        values = step.argval if isinstance(step.argval, tuple) else (step.argval,)  # one step may load two variables
        named.update(value for value in values if isinstance(value, str))
    if named & {"locals", "vars"}:
        return set()
    return {name for code in codes for name in code.co_varnames[: code.co_argcount + code.co_kwonlyargcount]} - named


def _find_owner(controller: Any) -> tuple[Any, Any]:
    """Return the function, class or object behind a controller, and the function or class that has its code."""
    target = controller.func if isinstance(controller, functools.partial) else controller
    owner = target.__self__ if inspect.ismethod(target) else target
    return owner, owner if inspect.isfunction(owner) or inspect.isclass(owner) else type(owner)


def _read_constructor_arguments(kind: type, instance: object) -> dict[Any, object]:
    with suppress(ValueError, TypeError):  # no signature
        parameters = inspect.signature(kind).parameters
        attributes = {} if instance is kind else vars(instance)
        return {name: attributes.get(name, parameter.default) for name, parameter in parameters.items()}
    return {}


def _list_definitions(first: Any, is_wide: bool = False) -> list[Any]:
    """List a function or class, its methods, and the functions and classes of their modules that they name."""
    reached = [first]
    for definition in reached:
        for value in _read_variables(definition, is_wide).values():
            if not (inspect.isfunction(value) or inspect.isclass(value)) or value in reached:
                continue
            is_method = inspect.isclass(definition) and inspect.isfunction(value)
            if is_method or value.__module__ == definition.__module__ or (is_wide and _is_users_helper(value)):
                reached.append(value)
    return reached


def _is_users_helper(definition: Any) -> bool:
    """The simulator has a checksum of its own."""
    if inspect.isclass(definition) and issubclass(definition, gymnasium.Env):
        return False
    module = sys.modules.get(definition.__module__)
    return module is not None and is_users_module(module)


def _read_module_members(function: Any, variables: dict[str, object]) -> dict[str, object]:
    """Return the definitions and constants that a function names in the user's modules, as in `limits.UPPER`."""
    names = {step.argval for step in _list_instructions(function.__code__) if step.opname in ATTRIBUTE_LOADS}
    members: dict[str, object] = {}
    for module in variables.values():
        if inspect.ismodule(module) and is_users_module(module):
            named = {name: vars(module)[name] for name in names & vars(module).keys()}
            members |= {name: value for name, value in named.items() if name.isupper() or callable(value)}
    return members


def _read_variables(definition: Any, is_wide: bool) -> dict[str, object]:
    """Return the members of a class, or the globals, free variables and defaults of a function, by sorted names."""
    variables: dict[str, object] = {}
    if inspect.isclass(definition):
        for each in reversed(definition.__mro__):
            if not each.__module__.startswith(LIBRARIES):
                variables |= {name: _unwrap_method(value) for name, value in vars(each).items()}
    else:
        names = {step.argval for step in _list_instructions(definition.__code__) if step.opname == "LOAD_GLOBAL"}
        variables = {name: definition.__globals__.get(name) for name in names}
        with suppress(ValueError):  # a variable that has no value yet
            variables |= inspect.getclosurevars(definition).nonlocals
        parameters = inspect.signature(definition).parameters
        variables |= {name: parameter.default for name, parameter in parameters.items()}
        if is_wide:
            variables = _read_module_members(definition, variables) | variables
    own = (name for name in variables if not name.startswith("__") or name in ("__init__", "__call__", "__post_init__"))
    return {name: variables[name] for name in sorted(own)}


def _unwrap_method(member: object) -> object:
    if isinstance(member, property):
        return member.fget
    return member.__func__ if isinstance(member, staticmethod | classmethod) else member


def _list_instructions(code: CodeType) -> list[dis.Instruction]:
    inner = (constant for constant in code.co_consts if isinstance(constant, CodeType))
    return [*dis.get_instructions(code), *(step for each in inner for step in _list_instructions(each))]


def _list_changed_names(code: CodeType) -> Iterator[str]:
    """List the variables and attributes that the code assigns, or changes as in `x[0] = 1` and `x.append(1)`."""
    steps = _list_instructions(code)
    changes = set()  # where their expressions begin, which is also where the changed variable does
    for step in steps:
        is_nonlocal = step.opname == "STORE_DEREF" and step.argval in code.co_freevars
        is_attribute = step.opname == "STORE_ATTR" and code.co_name != "__init__"
        if step.opname == "STORE_GLOBAL" or is_nonlocal or is_attribute:
            yield step.argval
        elif step.opname in ("STORE_SUBSCR", "STORE_SLICE", "DELETE_SUBSCR") or _is_mutator(step):
            changes.add(_locate(step))
    for step in steps:
        if step.opname.startswith("LOAD") and _locate(step) in changes and isinstance(step.argval, str):
            yield step.argval


def _is_mutator(step: dis.Instruction) -> bool:
    return step.opname in ATTRIBUTE_LOADS and step.argval in MUTATORS


def _locate(step: dis.Instruction) -> object:
    return step.positions and (step.positions.lineno, step.positions.col_offset)


def _summarize_value(value: object, state: set[str], is_wide: bool, depth: int = MAX_DEPTH) -> object:
    """Return the numbers in a value as plain data, or None. A text may be a path that differs between machines."""
    if is_wide and isinstance(value, str) and value.isidentifier():
        return value
    if isinstance(value, int | float | np.integer | np.floating):
        return float(value)
    if isinstance(value, np.ndarray) and value.dtype.kind in "biuf":
        # The last bits of a gain that is computed on import may differ between machines.
        return value.shape, zlib.crc32(value.astype(np.float32).tobytes())
    is_record = isinstance(value, SimpleNamespace) or dataclasses.is_dataclass(type(value))
    if is_record and hasattr(value, "__dict__"):
        value = vars(value)
    elif isinstance(value, list | tuple):
        value = dict(enumerate(value))
    if not (depth and isinstance(value, dict)):
        return None
    members = (
        (str(key), _summarize_value(each, state, is_wide, depth - 1)) for key, each in value.items() if key not in state
    )
    return sorted(repr(member) for member in members if member[1] is not None)
