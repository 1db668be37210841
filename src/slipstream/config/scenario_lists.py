"""The user's scenarios: their checks, and the list that training, a validation or a test plays."""

from __future__ import annotations

import os
import sys
from collections.abc import Iterable, Mapping, Sequence
from dataclasses import dataclass, field, replace
from pathlib import Path
from typing import Literal

from slipstream.config import arguments
from slipstream.config.argument_values import are_same
from slipstream.config.run import Run, UserObjects
from slipstream.config.scenario_files import convert_rows, read_scenario_file
from slipstream.config.values import Json, coerce
from slipstream.errors import ConfigError, abbreviate_value, unknown

Split = Literal["train", "validation", "test"]
SPLITS: tuple[Split, ...] = ("train", "validation", "test")
SPLIT_ALIASES = {"training": "train", "val": "validation", "valid": "validation", "testing": "test"}
KEYS = ("name", "seed", "options", "env_kwargs")
MAX_SCENARIOS = 10_000
MAX_INLINE_SCENARIOS = 100
MAX_COMPARED_PAIRS = 250_000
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
        rows = given.to_dict("records")
        return convert_rows(
            {key: value for key, value in row.items() if pandas.isna(value) is not True} for row in rows
        )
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


def find_leaked_scenario(run: Run, objects: UserObjects) -> str:
    """Name a scenario of the test that another list has too."""
    if "test" not in run.scenarios or run.evaluate_env_kwargs:
        return ""
    seen = [each for split in SPLITS[:2] if split in run.scenarios for each in list_scenarios(run, objects, split)]
    others = [(each.seed, each.options, each.env_kwargs) for each in seen]
    for tested in list_scenarios(run, objects, "test")[: MAX_COMPARED_PAIRS // max(1, len(seen))]:
        if any(are_same((tested.seed, tested.options, tested.env_kwargs), other) for other in others):
            return tested.name
    return ""
