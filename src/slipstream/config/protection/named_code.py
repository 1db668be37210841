"""Finds the files and modules that a stored run would have imported. It imports none of them."""

from __future__ import annotations

import functools
import json
import os
import re
from collections.abc import Iterator
from contextlib import suppress
from pathlib import Path
from typing import Any, NamedTuple

from slipstream.config.formats.yaml_files import read_yaml
from slipstream.config.registry import KINDS, list_built_in_names, list_entry_points
from slipstream.config.user_code import arguments
from slipstream.config.user_code.source_files import NETWORK_PAIR, relocate_sources
from slipstream.config.values import KWARGS, Json
from slipstream.errors import ConfigError
from slipstream.migrations import lift_values

COMPONENTS = tuple(KINDS)  # the options whose code may be imported as soon as a configuration is read
# The other options that may name code, by the last part of their names.
DEFINITIONS = (
    *("env", "network", "forward", "torso", "own_torso"),
    *("base", "against", "init", "anchors", "metrics", "explore"),
)
COMPARISON = "compare"  # in the place of an option, for the command of a comparison
# These only select an environment or a player of a library.
SELECTIONS = {
    "env": r"(openspiel|envpool|gymnax|jaxmarl|sumo):.*|pettingzoo:(atari|butterfly|classic|sisl|mpe)/\w+_v\d+",
    "against": r"mcts:\d+",
    "anchors": r"mcts:\d+",
}
INNER_RUNS = ("attempts/*", "tuning", "members/*", "*-seed[0-9]*")
FILES = ("config.yaml", "given.json", "parts.json", "budget.json", "population.json", "state.json", "plan.json")
POLICIES = ("checkpoints/*/state.json", "checkpoints/*", "pool/*", "proof/*")
UNREADABLE = OSError, ValueError, LookupError, TypeError, AttributeError, ConfigError  # their readers fail too


class Code(NamedTuple):
    """A name that is imported, and the option that has it."""

    option: str
    name: str


def list_run_folders(directory: Path) -> list[Path]:
    """List a run's directory, and those of the runs that it consists of."""
    return [directory, *(path for pattern in INNER_RUNS for path in directory.glob(pattern) if path.is_dir())]


def find_code(directory: Path, saved: Json | None = None) -> set[Code]:
    """Find the code that any file of a run names, as each of them may name other code.

    `saved` are the options that the caller has just written to its config.yaml, which is slow to parse.
    """
    found: set[Code] = set()
    for folder in list_run_folders(directory):
        for file in (path for pattern in FILES + POLICIES for path in folder.glob(pattern) if path.is_file()):
            with suppress(*UNREADABLE):
                if file.name == "plan.json":
                    found.update(_list_compared_code(json.loads(file.read_bytes())["options"]))
                    continue
                is_saved = saved is not None and file == directory / "config.yaml"
                for options in [saved or {}] if is_saved else _read_options(file):
                    found.update(list_named_code(relocate_sources(options, folder)))
    return found


def _list_compared_code(options: Json) -> list[Code]:
    """A comparison stores the text of a command. Any word of it that is no flag and no number may lead to code."""
    env, compress, train = (str(options.get(name, "")) for name in ("env", "compress", "train"))
    is_plain = all(re.fullmatch(r"--[\w.-]+|[\d_.,+-]+(e-?\d+)?", word) for word in train.split())
    if is_plain and not _is_code("env", env) and not _is_code("compress", compress.replace("+", ",") or "none"):
        return []
    return [Code(COMPARISON, f"{env} --compress {compress} -- {train}")]


def _read_options(file: Path) -> Iterator[Json]:
    if file.name == "config.yaml":
        status = file.stat()
        yield _read_configuration(file.absolute(), status.st_ctime_ns, status.st_size)
    elif file.name == "given.json":
        yield _name_callables(json.loads(file.read_bytes()))
    elif file.name == "parts.json":
        for segment in json.loads(file.read_bytes()):
            yield {"config": segment.get("config"), "given": _name_callables(segment.get("given"))}
    elif file.name == "budget.json":
        ledger = lift_values("ledger", json.loads(file.read_bytes()), file)
        yield from (trial["options"] for trial in ledger["trials"])
        yield arguments.decode(ledger["request"])
    elif file.name == "population.json":
        yield json.loads(file.read_bytes())
    elif file.name == "state.json":
        yield json.loads(file.read_bytes())["config"]
    else:
        with file.open("rb") as stream:
            header = stream.read(min(int.from_bytes(stream.read(8), "little"), file.stat().st_size))
        yield json.loads(json.loads(header)["__metadata__"]["json"])["config"]


@functools.lru_cache(256)
def _read_configuration(file: Path, changed: int, size: int) -> Json:
    return read_yaml(file, limit_size=False)


def _name_callables(places: object) -> Json:
    """A network is imported by the place of its definition, and any other callable by its import path."""
    if not isinstance(places, dict):
        return {}
    valid = {option: place for option, place in places.items() if isinstance(place, dict)}
    return {option: place.get("defined" if option == "network" else "import") for option, place in valid.items()}


def list_named_code(values: object, where: str = "") -> Iterator[Code]:
    """List what these options name. They may be nested or dotted, and spelled in any case."""
    if isinstance(values, list | tuple):
        for item in values:
            yield from list_named_code(item, where)
    if not isinstance(values, dict):
        return
    for key, value in values.items():
        path = f"{where}.{key}".lower().replace("-", "_")
        option = _identify_option(path, value)
        if option:
            yield from (Code(option, text) for text in _list_texts(value) if _is_code(option, text))
        elif path.rpartition(".")[2] not in KWARGS:
            yield from list_named_code(value, path)


def _identify_option(path: str, value: object) -> str:
    if path.endswith(".algo") and isinstance(value, str):
        return "algorithm"
    if ".metrics." in path:
        return "metrics"
    return next((option for option in (*COMPONENTS, "net.torso", *DEFINITIONS) if path.endswith(f".{option}")), "")


def _list_texts(value: Any) -> list[str]:
    if isinstance(value, dict | list | tuple):
        items = value.values() if isinstance(value, dict) else value
        return [text for item in items for text in _list_texts(item)]
    if isinstance(value, str) and (pair := NETWORK_PAIR.fullmatch(value)):
        return list(pair.groups())
    return [] if value is None else [str(value)]


def _is_code(option: str, name: str) -> bool:
    if option == "compress":  # an option of one compression may name another
        parts = (part.strip().removeprefix("values=") for part in name.split(","))
        names = (part for part in parts if not part.startswith(("feedback=", "momentum=", "warmup=")))
        return any(_is_custom(option, each.partition(":")[0]) for each in names)
    if option in COMPONENTS:
        return _is_custom(option, name)
    if option == "net.torso":
        return bool(name) and not name.isalnum()
    is_file = name.endswith(".py") or ".py:" in name
    if option in SELECTIONS and re.fullmatch(SELECTIONS[option], name) and not is_file:
        return False
    if option == "metrics" and re.fullmatch(r"\w+\(.*\)", name):  # the reduction of a key
        return False
    return is_file or ":" in os.path.splitdrive(name)[1]


def _is_custom(option: str, name: str) -> bool:
    is_built_in = name in list_built_in_names(option) or (option, name) == ("algorithm", "a2c")
    return not is_built_in and name not in list_entry_points(option)
