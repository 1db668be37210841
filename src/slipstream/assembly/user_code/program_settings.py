"""What a run has taken from the user's program, as `RunParts.program` stores it.

Its `values` are by their names, such as `market.PRICE`, or `$PRICE` for an environment variable. An entry has:

- `value` and `checksum`, if it is small and plain. It may be a secret, so it stays in the run's own files.
- `default`: the checksum of the value without the program, if that is known.
- `is_chosen`: the program has set it. Any other has merely differed in the workers, as a random number does.
"""

from __future__ import annotations

import json
import os
import pickle
import re
import sys
from collections.abc import Iterable
from contextlib import suppress
from pathlib import Path

from slipstream.assembly.user_code.simulator_classes import describe_classes
from slipstream.config.scenarios.lists import identify_value
from slipstream.config.user_code import arguments
from slipstream.config.user_code.user_objects import ModuleState, SettingKey, UserObjects
from slipstream.config.values import Json
from slipstream.envs.core.layers import list_layers
from slipstream.envs.identity import module_state
from slipstream.envs.identity.code_checksum import compute_code_checksum
from slipstream.envs.identity.program_inputs import list_read_variables
from slipstream.envs.identity.user_modules import find_reached_code
from slipstream.store.segments_file import read_segments
from slipstream.system.process_state import has_read_arguments

MAX_CHARACTERS = 100_000  # of one value, which every checkpoint repeats
VARIABLE = "$"
PLACE = re.compile("PATH|DIR|FILE|ROOT")  # another value of such a variable may be the same data on another machine


def describe_program_settings(objects: UserObjects, envs: list[object]) -> Json:
    """Return `RunParts.program`, in a worker that has made these environments."""
    layers = [layer for env in envs for layer in list_layers(env)]
    variables = list_read_variables(find_reached_code([objects.env, *layers]))
    program: Json = {"values": describe_settings(objects.module_state) | describe_variables(variables)}
    if unset := [name for name in variables if name not in os.environ and not PLACE.search(name.upper())]:
        program["unset"] = unset
    program["code"] = compute_code_checksum(envs)
    kinds = {type(layer) for layer in layers}
    if classes := describe_classes(kinds, (kind.__name__ for kind in kinds)):
        program["classes"] = classes
    if objects.module_state is not None and program["values"]:
        program["origin"] = objects.module_state.origin
    reads_arguments = has_read_arguments()
    if reads_arguments or objects.is_local:
        name, checksum = identify_program(reads_arguments)
        program |= {"reads_arguments": reads_arguments, "name": name, "checksum": checksum}
        program["is_local"] = objects.is_local
    return program


def describe_settings(state: ModuleState | None) -> Json:
    """Return the entries of the modules' variables. Only a worker process knows their defaults."""
    if state is None:
        return {}
    replaced = module_state.apply(state)
    is_worker = state.origin != module_state.identify_process()
    entries = {}
    for key in sorted((state.chosen | replaced.keys()) - state.working):
        entry: Json = {"is_chosen": key in state.chosen}
        with suppress(Exception):  # whatever a value holds on to
            entry |= _encode_value(pickle.loads(state.values[key]))
        if key in replaced:
            entry["default"] = identify_value(replaced[key])
        elif is_worker:
            entry["default"] = entry.get("checksum")
            entry["is_chosen"] &= "value" in entry  # the import has made it, so no program need set it
        if "value" in entry or key in state.chosen or module_state.is_alias(key[2], replaced.get(key)):
            entries[name_setting(key)] = entry
    return entries


def describe_variables(names: Iterable[str]) -> Json:
    """Return the entries of those of these environment variables that are set."""
    return {
        VARIABLE + name: _encode_value(os.environ[name]) | {"is_chosen": not PLACE.search(name.upper())}
        for name in names
        if name in os.environ
    }


def _encode_value(value: object) -> Json:
    encoded = arguments.encode(value)
    if len(json.dumps(encoded)) > MAX_CHARACTERS:
        return {}
    return {"value": encoded, "checksum": identify_value(value)}


def name_setting(key: SettingKey) -> str:
    """Return the name by which a program sets it."""
    return ".".join(filter(None, key))


def list_changed_settings(before: Json, now: Json) -> list[str]:
    """Name the settings in which two `values` differ, as far as their checksums tell."""
    changed = []
    for name in sorted(before.keys() | now.keys()):
        old, new = before.get(name, {}), now.get(name, {})
        if not (old.get("is_chosen") or new.get("is_chosen")):
            continue
        was = old.get("checksum") if old else new.get("default", "")
        has = new.get("checksum") if new else old.get("default", "")
        if was != has and not (old and new and None in (was, has)):
            changed.append(name)
    return changed


def read_program(directory: Path) -> Json:
    """Read that of a run's last segment. An unfinished budget or a population has it in its runs."""
    for place in (directory, *sorted(directory.glob("*/*/")), *sorted(directory.glob("*/"))):
        with suppress(OSError, ValueError, LookupError, TypeError):
            return dict(read_segments(place)[-1]["parts"].get("program", {}))
    return {}


def identify_program(with_arguments: bool) -> tuple[str, str]:
    """Return the script's name, and a checksum of that and its arguments, which may hold a password."""
    script, *given = sys.argv.copy() or [""]
    name = Path(script).name
    return name, identify_value([name, given if with_arguments else []])
