"""Gives a later command the settings that a run has taken from its program, or refuses it.

A module that the caller has imported is the caller's, so it is only compared. Any other gets the stored values.
"""

from __future__ import annotations

import importlib
import os
import sys
import threading
from collections.abc import Iterable
from contextlib import suppress
from dataclasses import dataclass, field, replace
from pathlib import Path
from types import ModuleType

import cloudpickle

from slipstream.assembly.user_code.own_code import list_network_code, list_options, list_own_code
from slipstream.assembly.user_code.program_settings import (
    VARIABLE,
    describe_settings,
    describe_variables,
    identify_program,
    list_changed_settings,
    name_setting,
    read_program,
)
from slipstream.assembly.user_code.simulator_classes import list_edited_classes
from slipstream.config.registry import IMPORTED_FOR_COMPONENTS
from slipstream.config.run import Run
from slipstream.config.scenarios.lists import identify_value
from slipstream.config.user_code import arguments
from slipstream.config.user_code.user_objects import ModuleState, SettingKey, StoredProgram, UserObjects
from slipstream.config.values import Json
from slipstream.envs import registry
from slipstream.envs.controllers.controller import import_controller, is_controller
from slipstream.envs.identity import module_state
from slipstream.envs.identity.module_source import read_source
from slipstream.envs.identity.program_edits import find_program_edits
from slipstream.envs.identity.program_inputs import list_read_variables, may_read_arguments
from slipstream.envs.identity.user_modules import ReachedCode, find_reached_code, list_players
from slipstream.errors import ConfigError


@dataclass
class _Restored:
    """What this process has set for one run.

    Attributes:
        program, env: for which that was done.
        own: the values that the variables had before.
        modules: all that have been imported for any run, by their names.
    """

    program: StoredProgram | None = None
    env: object = None
    own: dict[SettingKey, object] = field(default_factory=dict)
    modules: dict[str, ModuleType] = field(default_factory=dict)
    lock: threading.RLock = field(default_factory=threading.RLock)


_restored = _Restored()


def open_program(directory: Path) -> StoredProgram:
    """Read what a run has stored, before anything is imported for it."""
    record = read_program(directory)
    ours = IMPORTED_FOR_COMPONENTS | _restored.modules
    imported = (name for name in _list_modules(record) if sys.modules.get(name) is not ours.get(name))
    return StoredProgram(record, frozenset(name for name in imported if name in sys.modules))


def _list_modules(record: Json) -> set[str]:
    """List the modules that have settings, with the packages of those."""
    names = [name.split(".") for name in record.get("values", {})]
    return {".".join(parts[:count]) for parts in names for count in range(1, len(parts))}


def undo_restoration() -> None:
    """Give the modules their own values again, unless the program has taken them over."""
    with _restored.lock:
        for key in list(_restored.own):
            _undo_setting(key)
        _restored.program = None


def _undo_setting(key: SettingKey) -> None:
    module = _restored.modules[key[0]]
    value = _restored.own.pop(key)
    if sys.modules.get(key[0]) is module and not _is_set_by_program(module, key):
        module_state.set_variable(key, value)
    _restored.program = None


def _is_set_by_program(module: ModuleType, key: SettingKey) -> bool:
    owner = module_state.find_owner(module, key)
    return find_program_edits(()).has_set(owner, key[2], vars(owner).get(key[2]))


def restore_program(run: Run, objects: UserObjects) -> None:
    """Set a stored run's settings in this process.

    Raises:
        ConfigError: this program lacks one that cannot be set.
    """
    program = objects.program
    with _restored.lock:
        if program is None or (_restored.program is program and _restored.env is objects.env):
            return
        if _restored.program is None or _restored.program.record != program.record:  # else a thread may be stepping
            undo_restoration()
        if not (program.record.get("values") or "name" in program.record):
            return
        things = _import_code(run, objects, list_own_code(objects, list_options(run), may_import=True))
        reached = find_reached_code(things)
        _require_same_script(program.record, run, objects, reached)
        _require_variables(program.record, reached)
        _set_values(program, reached, module_state.capture(*things))
        _restored.program = program
        _restored.env = objects.env


def restore_network_settings(run: Run, objects: UserObjects) -> None:
    """Set those of a stored run's settings that its network reads, without the environment; raises as the above."""
    program = objects.program
    with _restored.lock:
        if program is None or (_restored.program is not None and _restored.program.record == program.record):
            return
        if not (program.record.get("values") or _restored.own):
            return
        things = list_network_code(objects, list_options(run), may_import=True)
        reached = find_reached_code(things)
        names = reached.list_names()
        for key in [key for key in _restored.own if key[0] in reached.modules and key[2] in names]:
            _undo_setting(key)
        entries = program.record.get("values", {})
        read = {name: entry for name, entry in entries.items() if name.rpartition(".")[2] in names}
        _set_values(replace(program, record=program.record | {"values": read}), reached, module_state.capture(*things))


def add_restored_settings(state: ModuleState, run: Run, objects: UserObjects) -> ModuleState:
    """Add what `restore_program` has set to the settings that workers get."""
    if objects.program is None or not _restored.own:
        return state
    entries = objects.program.record.get("values", {})
    state = module_state.extend(state, _import_code(run, objects, list_own_code(objects, list_options(run))))
    keys = [key for key in _restored.own if "value" in entries.get(name_setting(key), {})]  # not an opponent's
    values = {key: cloudpickle.dumps(arguments.decode(entries[name_setting(key)]["value"])) for key in keys}
    chosen = {key for key in values if entries[name_setting(key)]["is_chosen"]}
    return replace(state, values=state.values | values, chosen=state.chosen | chosen)


def _import_code(run: Run, objects: UserObjects, further: Iterable[object] = ()) -> list[object]:
    """Import the environment and the controllers. The name of a module in a stored run is no reason to import it."""
    assert objects.program is not None
    env: object = objects.env or run.env
    if isinstance(env, str) and registry.find_family(env).name in ("python", "gymnasium"):
        env = registry.find_factory(env)
    while type(env).__module__.startswith("slipstream.") and hasattr(env, "target"):
        env = env.target()
    things = [env, *further, *objects.anchors.values(), *filter(callable, objects.arguments.values())]
    for controller in filter(is_controller, list_players(run, objects)):
        with suppress(ConfigError):  # a command that plays it says so
            things.append(import_controller(controller))
    named = _list_modules(objects.program.record)
    for module in named & find_reached_code(things).list_names():  # a function imports it when it is called
        with suppress(ImportError):
            importlib.import_module(module)
    return things


def _require_same_script(record: Json, run: Run, objects: UserObjects, reached: ReachedCode) -> None:
    env = objects.env or run.env
    given = env if isinstance(env, str) else registry.get_env_name(env)
    if "name" not in record or given.rpartition(":")[2] != run.env.rpartition(":")[2]:
        return
    name, checksum = identify_program(record["reads_arguments"])
    script = record["name"]
    if record.get("is_local") and name != script:
        raise ConfigError(
            f"env: {script} had changed the modules of the simulator or the controller in a way that a run cannot "
            f"store; make this call in {script}, after the same changes"
        )
    has_other_arguments = name == script and len(sys.argv) > 1  # which the user has chosen
    lacks_arguments = record["reads_arguments"] and checksum != record["checksum"] and not has_other_arguments
    if lacks_arguments and may_read_arguments(reached):
        raise ConfigError(
            f"env: the simulator took its settings from the command line of {script}, which a run does not store; "
            f"make this call in {script}, with the same arguments"
        )


def _require_variables(record: Json, reached: ReachedCode) -> None:
    for name in list_read_variables(reached):
        if VARIABLE + name in record.get("values", {}) and name not in os.environ:
            raise ConfigError(
                f"env: the simulator reads the environment variable {name}, which was set for the run and is not set "
                "now; set it again. The run's parts.json has its value"
            )


def _set_values(program: StoredProgram, reached: ReachedCode, live: ModuleState) -> None:
    entries = program.record.get("values", {})
    is_author = program.record.get("origin") == live.origin  # so it has changed its own settings since
    for module in reached.modules.values():
        variables = [*module_state.list_variables(module), *module_state.list_absent_attributes(module, entries)]
        for key, own in variables:
            entry = entries.get(name_setting(key))
            if entry is None:
                continue
            is_callers = key[0] in program.imported or (key in live.chosen and _is_set_by_program(module, key))
            if not is_callers:
                _restored.modules[key[0]] = module
            if (is_callers and is_author) or _needs_nothing(entry, own):
                continue
            if "value" in entry and not is_callers:
                before = module_state.set_variable(key, arguments.decode(entry["value"]))
                _restored.own.setdefault(key, before)
                continue
            is_set = key in live.chosen and (is_callers or key[1:] in read_source(module).literals)
            if identify_value(own) == entry.get("default") or (entry["is_chosen"] and not is_set):
                raise ConfigError(_explain_missing_setting(name_setting(key), entry))


def _needs_nothing(entry: Json, own: object) -> bool:
    return "checksum" in entry and entry["checksum"] in (entry.get("default"), identify_value(own))


def _explain_missing_setting(name: str, entry: Json) -> str:
    """Only a number is shown, as a text may be a secret."""
    value = entry.get("value")
    if isinstance(value, int | float):
        remedy = f"set {name} = {value!r} before this call"
    elif "value" in entry:
        remedy = "set it again before this call. The run's parts.json has its value"
    else:
        remedy = "a run cannot store its value, so set it again in Python, and make this call there"
    return f"the program that began the run had set {name}, and this one has the module's default; {remedy}"


def require_same_settings(objects: UserObjects) -> None:
    """Raise ConfigError if this program has set the simulator otherwise than a stored run."""
    if objects.program is not None and (names := list_other_settings(objects.program.record, objects.module_state)):
        raise ConfigError(
            f"env: this program has other values of {', '.join(names)} than the run had, so it would test another "
            "simulator; give them the run's values, which its parts.json has, or use `eval`"
        )


def require_unedited_simulator(run: Run, objects: UserObjects) -> None:
    """Raise ConfigError if the code of a stored run's simulator has been edited since it was last trained."""
    if objects.program is None or "classes" not in objects.program.record:
        return
    if edited := list_edited_classes(objects.program.record["classes"], _import_code(run, objects)):
        raise ConfigError(
            f"env: {', '.join(edited)} has been edited since the run, so its verdict would mix two simulators; `eval` "
            "plays the edited one, and `resume` with more steps trains and tests on it"
        )


def list_other_settings(record: Json, state: ModuleState | None) -> list[str]:
    """Name the settings that this program has otherwise than a run."""
    if "code" not in record:  # nothing is known of them
        return []
    variables = [name.removeprefix(VARIABLE) for name in record["values"] if name.startswith(VARIABLE)]
    added = [VARIABLE + name for name in record.get("unset", ()) if name in os.environ]
    return list_changed_settings(record["values"], describe_settings(state) | describe_variables(variables)) + added
