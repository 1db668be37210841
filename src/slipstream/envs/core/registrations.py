"""Environments that a program has registered with Gymnasium, for the processes of its runs and for later commands.

`gym.register(id="Mine-v0", entry_point=Mine)` is known to the process that calls it alone. A run takes such
registrations along to every process, and writes them down (`environments.json`): later commands register them again
where their class can be imported, and else say where it was.
"""

from __future__ import annotations

import dataclasses
import json
import pickle
import sys
from collections.abc import Callable
from contextlib import suppress
from pathlib import Path
from typing import Any

import cloudpickle
import gymnasium as gym
from gymnasium.envs.registration import EnvSpec

from slipstream.config import arguments
from slipstream.config.script import SCRIPT_MODULES
from slipstream.config.values import Json

FILE = "environments.json"
GYMNASIUM = ("gymnasium.",)
OTHERS = (
    "slipstream.",
    "ale_py",
    "gymnasium_robotics",
    "panda_gym",
    "minigrid",
)  # packages whose registrations every process has, too

gone: dict[str, str] = {}
"""Where ids were registered that a run has used and that cannot be registered again here."""


class Registrations(dict[str, EnvSpec]):
    """Registrations by id. One that does not reach another process costs a run nothing, unless it is the run's own."""

    def __reduce__(self) -> Any:
        packed = {}
        for name, spec in self.items():
            with suppress(Exception):  # whatever a class holds on to
                packed[name] = cloudpickle.dumps(spec)
        return _unpack_specs, (packed,)


def _unpack_specs(packed: dict[str, bytes]) -> Registrations:
    unpacked = Registrations()
    for name, data in packed.items():
        try:
            unpacked[name] = pickle.loads(data)
        except Exception as e:
            gone[name] = f"a class that other processes cannot import ({e})"
    return unpacked


def list_user_registrations() -> Registrations:
    """List the environments that this process has registered beyond the standard ones."""
    specs = list(gym.registry.values())
    # Gymnasium registers its own ids first, at import; the last of them are the moved ones.
    moved = [i for i, spec in enumerate(specs) if getattr(spec.entry_point, "__module__", "") == "gymnasium.envs"]
    first = max(moved, default=-1) + 1
    return Registrations(
        {s.id: s for i, s in enumerate(specs) if not _is_standard_spec(s, GYMNASIUM if i < first else OTHERS)}
    )


def _is_standard_spec(spec: EnvSpec, places: tuple[str, ...]) -> bool:
    entry = spec.entry_point or spec.vector_entry_point
    return (entry if isinstance(entry, str) else getattr(entry, "__module__", "")).startswith(places)


def register(specs: dict[str, EnvSpec]) -> None:
    """Register the environments of the process that began a run, replacing any with the same id."""
    gym.registry.update(specs)


def write(directory: Path, specs: dict[str, EnvSpec]) -> None:
    """Leave registrations in a run's directory, as far as they can be written: classes by where they are."""
    entries: Json = {}
    for name, spec in specs.items():
        values = {f.name: getattr(spec, f.name) for f in dataclasses.fields(spec) if f.init}
        told = {}
        for point in ("entry_point", "vector_entry_point"):
            if callable(values[point]):
                values[point], told["defined"] = locate_definition(values[point])
        try:
            entries[name] = {"spec": arguments.encode(_spec_to_dict(values), None), **told}
        except (arguments.Unstorable, RecursionError):
            entries[name] = {"spec": None, "defined": told.get("defined", "a program that is not running")}
    if entries:
        (directory / FILE).write_text(json.dumps(entries, indent=1), encoding="utf-8")


def _spec_to_dict(values: Json) -> Json:
    return {**values, "additional_wrappers": [dataclasses.asdict(w) for w in values["additional_wrappers"]]}


def read(directory: Path) -> None:
    """Restore a stored run's registrations as far as possible."""
    try:
        entries = json.loads((directory / FILE).read_text(encoding="utf-8"))
    except (OSError, ValueError):
        return
    for name, entry in entries.items():
        if name in gym.registry:
            continue
        spec = arguments.decode(entry["spec"])
        if spec is None or not any(spec[point] for point in ("entry_point", "vector_entry_point")):
            gone[name] = entry["defined"]
            continue
        wrappers = tuple(gym.envs.registration.WrapperSpec(**w) for w in spec.pop("additional_wrappers"))
        gym.registry[name] = EnvSpec(**spec, additional_wrappers=wrappers)


def locate_definition(thing: Callable[..., Any]) -> tuple[str | None, str]:
    """Return the import path `module:name` of a class or function (or None), and its location in words."""
    module, name = getattr(thing, "__module__", "__main__"), getattr(thing, "__qualname__", type(thing).__name__)
    if module in SCRIPT_MODULES:
        file = getattr(sys.modules["__main__"], "__file__", None)
        return None, f"{name} of {Path(file).resolve() if file else 'a notebook or an interactive session'}"
    if "<" in name or not hasattr(thing, "__qualname__"):  # a lambda, a local class, a partial
        return None, f"{name} of module {module}"
    return f"{module}:{name}", f"{name} of module {module}"
