"""`slipstream envs` and `slipstream algos`."""

from __future__ import annotations

import dataclasses
from fnmatch import fnmatchcase
from typing import Annotated

from slipstream.cli.json_output import put
from slipstream.cli.parsing import parse_options
from slipstream.config.argument_types import Argument
from slipstream.config.registry import KINDS, find_algorithm, is_path, normalize_component
from slipstream.tools.catalogue import list_components, list_environments


@dataclasses.dataclass(frozen=True)
class Envs:
    """List the installed environments; a word filters the list."""

    word: Annotated[str, Argument("WORD", "?", is_positional=True)] = ""
    """A part of an id, in any letter case."""
    json: bool = False
    """Print one JSON object."""


def run_envs_command(arguments: list[str]) -> int:
    """Run `slipstream envs`."""
    a = parse_options(Envs, arguments, "slipstream envs")
    word = a.word.lower()  # "fetchreach" finds "Fetch*" where that family is not installed
    matches = [e for e in list_environments() if word in e["id"].lower() or fnmatchcase(word, e["id"].lower())]
    if a.json:
        put({"environments": matches})
        return 0
    for e in matches:
        marks = ", ".join(mark for key, mark in (("preset", "preset"), ("vector", "vectorized")) if e[key])
        note = e["needs"] or marks
        print(f"{e['id']:<36} {note}".rstrip())
    if not matches:
        print(f"no environment has {a.word!r} in its id")
    return 0


@dataclasses.dataclass(frozen=True)
class Algos:
    """List algorithms, update rules, replay buffer samplers and compressors, or one algorithm's hyperparameters."""

    name: Annotated[str, Argument("ALGORITHM", "?", is_positional=True)] = ""
    """An algorithm's name, or a module or file of your own, which is then validated."""
    json: bool = False
    """Print one JSON object."""


def run_algos_command(arguments: list[str]) -> int:
    """Run `slipstream algos`."""
    a = parse_options(Algos, arguments, "slipstream algos")
    if a.name:
        return _print_component(normalize_component("algorithm", a.name), a.json)
    by_kind = list_components()
    if a.json:
        put(by_kind)
        return 0
    for option, kind in KINDS.items():
        print(f"{kind.title} (--{option})")
        for name, text in by_kind[kind.what].items():
            print(f"  {name:<12} {text}")
    print("\nName a custom algorithm by its file or module: --algorithm ./myalgo.py")
    return 0


def _print_component(name: str, as_json: bool) -> int:
    hyper = find_algorithm(name).Hyperparameters()
    if as_json:
        put({"name": name, "hyperparameters": dataclasses.asdict(hyper)})
        return 0
    print(f"{name}: {'fulfils the contract; ' if is_path(name) else ''}hyperparameters and their defaults")
    for key, value in dataclasses.asdict(hyper).items():
        print(f"  --algo.{key.replace('_', '-'):<24} {value}")
    return 0
