"""A model's arguments as plain values among the notes of a policy file, and the names of its files."""

from __future__ import annotations

import os
import warnings
from pathlib import Path
from typing import Any

import numpy as np

from slipstream.config.values import Json, flat
from slipstream.envs.description import Description
from slipstream.errors import ArgumentError
from slipstream.schedule import sampled, scheduled
from slipstream.store.policy_file import SUFFIX, PolicyFile
from slipstream.training.assembly.fine_tuning import sb3_zip, source

NOTE = "slipstream.sb3"
OF_NETWORK = ("net.", "normalize_", "observation_", "unit_", "algo.critics", "algo.quantiles", "algo.dueling")
SCALE = 10**6  # of progress, as steps


def plain(value: Any) -> Any:
    """As JSON holds it: a class by its name, a schedule by its samples, action noise by its parameters."""
    if isinstance(value, dict):
        return {key: plain(part) for key, part in value.items()}
    if isinstance(value, list | tuple | np.ndarray):
        return [plain(part) for part in value]
    if isinstance(value, type):
        return value.__name__
    if hasattr(value, "_sigma"):
        return {"sigma": float(np.ravel(value._sigma)[0])}
    if callable(value):
        return {"schedule": list(sampled(value))}
    if isinstance(value, np.generic):
        return value.item()
    return value if isinstance(value, str | int | float | None) else str(getattr(value, "name", value))


def _restored(value: Any) -> Any:
    if not (isinstance(value, dict) and set(value) == {"schedule"}):
        return value
    most, stored = value["schedule"]
    shape: Any = stored if isinstance(stored, str) else tuple(stored)
    return lambda left: scheduled(most, shape, round((1 - left) * SCALE), SCALE)


def file_for(path: str | os.PathLike[str]) -> Path:
    """The policy file of a name; a suffix .zip is replaced."""
    return Path(os.fspath(path).removesuffix(".zip").removesuffix(SUFFIX) + SUFFIX).expanduser()


def existing(path: str | os.PathLike[str]) -> Path:
    """The policy file or the zip of a name; the newer one, if a script has run with both libraries."""
    ours = file_for(path)
    named = [ours] if os.fspath(path).endswith(SUFFIX) else [ours, ours.with_suffix(".zip")]
    if not (there := [file for file in named if file.is_file()]):
        raise FileNotFoundError(f"there is no {' or '.join(map(str, named))}")
    return max(there, key=lambda file: file.stat().st_mtime_ns)


def arguments_of(file: Path, model: str, algorithm: str, names: set[str]) -> tuple[Json, int]:
    """The constructor's arguments, as far as the file has them, and `num_timesteps`.

    Raises:
        ArgumentError: the file is of another algorithm.
    """
    found = source.read(str(file))
    if found.options["algorithm"] != algorithm:
        raise ArgumentError(f"{file} holds a policy of {found.options['algorithm']}, not of {model}")
    if notes := found.notes.get(NOTE):
        arguments = {name: _restored(value) for name, value in notes["arguments"].items() if name in names}
        options = _numeric(flat(arguments.get("options") or {}), _network(found))
        return arguments | {"tensorboard_log": None, "options": options}, notes["num_timesteps"]
    saved = found.notes.get(sb3_zip.NOTE, {})
    arguments = {name: value for name, value in saved.items() if name in names - {"tensorboard_log", "options"}}
    cnn = found.options["net"]["torso"] == "nature"
    return arguments | {"policy": "CnnPolicy" if cnn else None, "options": _network(found)}, found.steps


def _numeric(options: Json, network: Json) -> Json:
    """The network's options and those that are numbers; a text might name code, a file or an address."""
    kept = {name: value for name, value in options.items() if isinstance(value, int | float)} | network
    if dropped := sorted(set(options) - set(kept)):
        warnings.warn(f"load: give {', '.join(dropped)} again in options=; a file sets only numbers", stacklevel=4)
    return kept


def _network(found: PolicyFile) -> Json:
    """The options that the file's weights depend on."""
    return {name: value for name, value in source.inherited(found, {}).items() if name.startswith(OF_NETWORK)}


def spaces_of(file: Path) -> Description:
    """The spaces of a policy file."""
    return Description.from_dict(source.read(str(file)).description or {})
