"""A run's configuration as plain values and as YAML, in and out."""

from __future__ import annotations

import dataclasses
import json
import math
import os
import typing
from contextlib import suppress
from numbers import Real
from pathlib import Path
from typing import Any

from slipstream.config.formats.yaml_files import read_yaml, to_yaml
from slipstream.config.protection.private_values import hide_options
from slipstream.config.registry import expand_a2c, get_hyperparameter_class, make_name_absolute
from slipstream.config.run import Run
from slipstream.config.spelling import hints
from slipstream.config.user_code import arguments, source_files
from slipstream.config.user_code.argument_values import are_same
from slipstream.config.values import (
    KWARGS,
    Json,
    UnknownOption,
    coerce,
    flatten_options,
    nest_options,
    overlay_options,
    replace_aliases,
)
from slipstream.errors import ConfigError, abbreviate_value, explain_read_errors
from slipstream.migrations import FORMAT, Kind, Stored, check_format, lift, siblings
from slipstream.schedule import sample_schedule
from slipstream.system.files import open_privately, replace_path

PRIVATE_OPTIONS = "private_options"  # in a shared configuration: the `names` of those that are in another `file`
SCHEDULES = {"learning_rate": "learning_rate_schedule", "clip_range": "clip_schedule", "entropy": "entropy_schedule"}


def run_from_dict(values: Json, below: Run | None = None) -> Run:
    """Build a run from nested plain values that override `below`, or the defaults.

    Raises:
        ConfigError: an unknown key (with the nearest valid one) or a value of the wrong type.
    """
    below, values = below or Run(), expand_a2c(replace_aliases(values))
    algorithm = coerce(values.get("algorithm", below.algorithm), str, "algorithm")
    values = {**values, "algorithm": make_name_absolute(algorithm)}
    values |= {name: arguments.decode(values[name]) for name in KWARGS if name in values}
    if isinstance(values.get("algo"), dict):
        values["algo"] = sample_schedules(values["algo"])
    hyper = get_hyperparameter_class(algorithm)
    algo = below.algo if type(below.algo) is hyper else hyper()
    below = dataclasses.replace(below, algorithm=algorithm, algo=algo)
    try:
        return typing.cast(Run, overlay_options(below, values, ""))
    except UnknownOption as error:
        choices: Json = {name: values[name] for name in ("update", "self_play") if isinstance(values.get(name), str)}
        raise _explain_unknown_option(error.name, dataclasses.replace(below, **choices)) from None


def _explain_unknown_option(name: str, run: Run) -> ConfigError:
    plain = name.replace("-", "_").lower()
    hints.refuse_removed_option(plain)
    hint = hints.explain_foreign_option(plain, run)
    accepted = [*hints.list_accepted_options(run), "net", "run", "show", "callbacks"]
    if not hint and (meant := hints.suggest_options(plain, [option for option in accepted if option != plain])):
        group, _, leaf = meant[0].rpartition(".")
        hint = f" Did you mean {' or '.join(map(repr, meant))}?"
        hint += f" In Python: {group}={{{leaf!r}: ...}}" if group and "." not in name else ""
    return ConfigError(f"unknown option {abbreviate_value(name)}.{hint}")


def sample_schedules(algo: Json) -> Json:
    """Return the hyperparameters with each function of the remaining progress as a value and its schedule."""
    found = dict(algo)
    for name, schedule in SCHEDULES.items():
        if callable(algo.get(name)):
            found[name], found[schedule] = sample_schedule(algo[name])
        factors = found.get(schedule)
        if isinstance(factors, list | tuple) and not (
            factors and all(isinstance(f, Real) and 0 <= float(f) < math.inf for f in factors)
        ):
            raise ConfigError(f"algo.{schedule}: its factors must be finite numbers, none negative, at least one")
    return found


def run_to_dict(run: Run) -> Json:
    """Convert a run to nested plain values for YAML and JSON."""

    def to_plain_data(value: object) -> Any:
        if isinstance(value, dict):
            return {k: to_plain_data(v) for k, v in value.items()}
        return [to_plain_data(v) for v in value] if isinstance(value, list | tuple) else value

    emptied: Json = {name: {} for name in KWARGS}
    options = to_plain_data(dataclasses.asdict(dataclasses.replace(run, **emptied)))
    return {**options, **{name: arguments.to_stored_form(getattr(run, name), name) for name in KWARGS}}


def write_file(path: Path, data: bytes, durable: bool = True, shared: bool = False) -> None:
    """Write a file so that a crash leaves the old one or the new one; `durable`: even a crash of the system.

    Only its owner may read it, unless it is made to be `shared`.

    Raises:
        OSError: such as a full disk; nothing is left behind then.
    """
    temporary = path.with_name(f".{path.name}.{os.getpid()}.tmp")
    try:
        with open(temporary, "wb", buffering=0, opener=None if shared else open_privately) as file:
            view = memoryview(data)
            while view:
                view = view[os.write(file.fileno(), view) :]
            if durable:
                os.fsync(file.fileno())
        replace_path(temporary, path)
    except OSError:
        with suppress(OSError):
            temporary.unlink()
        raise


def save_config(run: Run, path: Path) -> None:
    """Write the whole configuration as YAML; `load` gives it back equal."""
    if sources := source_files.list_sources(run_to_dict(run), path.parent):
        write_file(path.with_name(source_files.FILE), json.dumps(sources, indent=1).encode())
    write_file(path, to_yaml({"format": FORMAT, **run_to_dict(run)}).encode())


def load_config(path: str | Path) -> Run:
    """Read a configuration.

    Raises:
        ConfigError: no such file, not YAML, or an unknown or wrong option.
    """
    return run_from_dict(read_config(path))


def read_config(path: str | Path, kind: Kind = "config") -> Json:
    """Read the configuration of a stored run, or with the `kind` "options" any file of options for a new run.

    Raises:
        ConfigError: no such file, no YAML, or of a newer format.
    """
    path = Path(path)
    of_a_run = path.name == "config.yaml" and path.with_name("log.jsonl").exists()
    values = read_yaml(path, limit_size=not of_a_run)  # it holds whatever arguments the run was given in Python
    check_format(values.setdefault("format", FORMAT), path)
    with explain_read_errors(f"{path}: holds no valid options"):
        values = lift(kind, Stored(values, related=siblings.read_related(path.parent, values)), path).values
    del values["format"]
    if PRIVATE_OPTIONS in values:
        values = _add_private_options(values, path)
    return source_files.relocate_sources(replace_aliases(values), path.parent)


def _add_private_options(values: Json, path: Path) -> Json:
    """Complete a shared configuration from the private file that it names."""
    reference = values.pop(PRIVATE_OPTIONS)
    with explain_read_errors(f"{path}: {PRIVATE_OPTIONS} is not valid"):
        file, names = path.resolve().parent / reference["file"], reference["names"]
        if not os.access(file, os.R_OK):
            raise ConfigError(
                f"{path}: takes {', '.join(names)} from {file}, which cannot be read; write your own values in the "
                f"place of {PRIVATE_OPTIONS}"
            )
        private = flatten_options(read_yaml(file))
        return nest_options({name: private[name] for name in names} | flatten_options(values))


def list_differences(old: Run, new: Run) -> list[str]:
    """Every option that differs, as `name: old -> new`."""
    a, b = flatten_options(run_to_dict(old)), flatten_options(run_to_dict(new))
    changed = (k for k in b if not are_same(a.get(k), b[k]))
    before, now = hide_options(a), hide_options(b)
    return [f"{k}: {before.get(k)} -> {now[k]}" for k in changed]
