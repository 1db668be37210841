"""The user's scenarios: their checks, and the list that training, a validation or a test plays."""

from __future__ import annotations

import json
import os
import pickle
import sys
from collections.abc import Iterable, Mapping, Sequence
from dataclasses import dataclass, field, replace
from hashlib import blake2b
from pathlib import Path
from typing import Literal

import numpy as np

from slipstream.config.protection.private_values import hide_arguments
from slipstream.config.run import Run
from slipstream.config.scenarios.files import read_scenario_file
from slipstream.config.scenarios.frames import read_frame
from slipstream.config.scenarios.tables import convert_table
from slipstream.config.user_code import arguments
from slipstream.config.user_code.user_objects import UserObjects
from slipstream.config.values import Json, coerce
from slipstream.errors import ConfigError, abbreviate_value, unknown

Split = Literal["train", "validation", "test"]
SPLITS: tuple[Split, ...] = ("train", "validation", "test")
SPLIT_ALIASES = {"training": "train", "val": "validation", "valid": "validation", "testing": "test"}
KEYS = ("name", "seed", "options", "env_kwargs")
MAX_SCENARIOS = 10_000
MAX_INLINE_SCENARIOS = 100
EXAMPLE = "{'name': 'week 1', 'options': {'week': 1}}"


@dataclass(frozen=True)
class Scenario:
    """The arguments of an environment's constructor and of its `reset`. Without a `seed`, each episode gets one."""

    name: str
    seed: int | None = None
    options: Json = field(default_factory=dict)
    env_kwargs: Json = field(default_factory=dict)


def choose_scenario(scenarios: Sequence[Scenario], seed: int) -> tuple[Scenario, int]:
    """Return scenario number `seed` modulo their count, and the seed of its `reset`, which is independent of that."""
    own, index = divmod(seed, len(scenarios))
    scenario = scenarios[index]
    return scenario, own if scenario.seed is None else scenario.seed


def normalize_scenarios(given: object, folder: Path = Path()) -> Json:
    """Return checked lists by their splits. A single list is that of training, and a file may be in `folder`."""
    given = _load_scenarios(given, folder)
    if given is None:
        return {}
    lists: Json = {}
    for name, listed in given.items() if isinstance(given, Mapping) else [("train", given)]:
        split = SPLIT_ALIASES.get(str(name).lower(), str(name).lower())
        if split in KEYS:
            raise ConfigError(f"scenarios: {abbreviate_value(given)} is one scenario; put it into a list")
        if split not in SPLITS:
            raise unknown("scenarios", str(name), SPLITS)
        if split in lists:
            raise ConfigError(f"scenarios: {name} is another name of {split}, which is given too")
        where = f"scenarios.{split}" if isinstance(given, Mapping) else "scenarios"
        lists[split] = _normalize_list(_load_scenarios(listed, folder), where)
    return lists


def _load_scenarios(given: object, folder: Path) -> object:
    if isinstance(given, str | os.PathLike):
        return read_scenario_file(folder / Path(given).expanduser())
    pandas = sys.modules.get("pandas")
    if pandas is not None and isinstance(given, pandas.DataFrame):
        return convert_table(read_frame(given))
    return arguments.decode(given)


def _normalize_list(listed: object, where: str) -> object:
    if isinstance(listed, arguments.External):
        return listed
    if isinstance(listed, Mapping | str) or not isinstance(listed, Iterable):
        raise ConfigError(f"{where}: {abbreviate_value(listed)} is not a list of scenarios, such as [{EXAMPLE}]")
    scenarios: dict[str, Json] = {}
    for index, given in enumerate(listed):
        if index == MAX_SCENARIOS:
            raise ConfigError(f"{where}: has more than {MAX_SCENARIOS:,} scenarios, which is the limit")
        scenario = _normalize_scenario(given, index, f"{where}[{index}]")
        if scenario["name"] in scenarios:
            raise ConfigError(f"{where}: two scenarios have the name {scenario['name']!r}")
        scenarios[scenario["name"]] = scenario
    if not scenarios:
        raise ConfigError(f"{where}: the list is empty")
    # A long tuple is stored in a file of its own, whereas a plain list stays in the configuration.
    return tuple(scenarios.values()) if len(scenarios) > MAX_INLINE_SCENARIOS else list(scenarios.values())


def _normalize_scenario(given: object, index: int, where: str) -> Json:
    if not isinstance(given, Mapping):
        raise ConfigError(f"{where}: {abbreviate_value(given)} is not a dictionary, such as {EXAMPLE}")
    for key in given:
        if key not in KEYS:
            raise ConfigError(f"{unknown(where, str(key), KEYS)} An option of reset belongs into options")
    scenario = {key: value for key, value in given.items() if value is not None}
    scenario["name"] = str(scenario.get("name", index))
    if "seed" in scenario:
        scenario["seed"] = coerce(scenario["seed"], int, f"{where}.seed")
        if scenario["seed"] < 0:
            raise ConfigError(f"{where}.seed: {scenario['seed']} is negative")
    for key in scenario.keys() & {"options", "env_kwargs"}:
        scenario[key] = coerce(scenario[key], dict, f"{where}.{key}")
    return scenario


def find_split(run: Run, wanted: Split) -> str:
    """Name the list that stands for a split: its own, or else the one before it. Empty if there is none."""
    return next((split for split in SPLITS[SPLITS.index(wanted) :: -1] if split in run.scenarios), "")


def select_split(run: Run, wanted: Split) -> Run:
    """Return the options whose environments play a split. An environment always plays the list `train`."""
    split = find_split(run, wanted)
    return replace(run, scenarios={"train": run.scenarios[split]} if split else {})


def list_scenarios(run: Run, objects: UserObjects, wanted: Split = "train") -> list[Scenario]:
    """List those of a split; raises ConfigError if they are not at hand."""
    split = find_split(run, wanted)
    if not split:
        return []
    listed = arguments.join_arguments({split: run.scenarios[split]}, objects.arguments)
    return [Scenario(**each) for each in normalize_scenarios(listed)[split]]


def count_listed_episodes(run: Run, objects: UserObjects, wanted: Split) -> int:
    """Count the episodes of a list that is played once. 0: any number, as a single scenario is played repeatedly."""
    count = len(list_scenarios(run, objects, wanted))
    return count if count > 1 else 0


def identify_scenario(scenario: Scenario, env_kwargs: Json | None = None) -> str:
    """Return a checksum of its options and of its arguments above `env_kwargs`, without its name and its seed."""
    parts = scenario.options, (env_kwargs or {}) | scenario.env_kwargs
    return identify_value([sorted((str(key), identify_value(value)) for key, value in each.items()) for each in parts])


def identify_value(value: object) -> str:
    """Return a checksum that equal arguments share."""
    if isinstance(value, np.integer | np.floating):
        value = value.item()
    if isinstance(value, float) and value.is_integer():
        value = int(value)
    arrays: arguments.Arrays = {}
    try:
        data = json.dumps(arguments.encode(value, arrays), sort_keys=True).encode()
        data += b"".join(array.tobytes() for array in arrays.values())
    except (arguments.Unstorable, RecursionError):
        try:
            data = pickle.dumps(value)
        except Exception:  # such as a lambda or a lock
            data = repr(value).encode()
    return blake2b(data, digest_size=8).hexdigest()


def label_arguments(env_kwargs: Json, scenarios: Sequence[Scenario]) -> dict[str, str]:
    """Give the arguments that all scenarios play with as text."""
    overridden = {name for scenario in scenarios for name in scenario.env_kwargs}
    shown = hide_arguments(env_kwargs)
    return {name: abbreviate_value(value) for name, value in shown.items() if name not in overridden}


def refuse_overridden_arguments(option: str, env_kwargs: Json, scenarios: Sequence[Scenario], is_given: bool) -> None:
    """Raise ConfigError for an argument that scenarios replace.

    If their list `is_given` in the same call, the argument may be the default of those that lack it.
    """
    for name, value in env_kwargs.items():
        own = (each.env_kwargs[name] for each in scenarios if name in each.env_kwargs)
        count = sum(identify_value(each) != identify_value(value) for each in own)
        if count and (count == len(scenarios) or not is_given):
            raise ConfigError(
                f"{option}: {name}={abbreviate_value(value)} would not be played in {count} of the {len(scenarios)} "
                f"scenarios, which have their own {name}; give it in scenarios instead"
            )


def list_played_scenarios(run: Run, objects: UserObjects, split: Split) -> list[Scenario]:
    """List those of a split that the run has itself, each with all arguments of its environment."""
    if split not in run.scenarios:
        return []
    return [replace(each, env_kwargs=run.env_kwargs | each.env_kwargs) for each in list_scenarios(run, objects, split)]
