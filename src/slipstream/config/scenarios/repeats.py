"""Recognizes a scenario in its own list or in another, however their arguments are spelled."""

from __future__ import annotations

import os
from collections import defaultdict
from collections.abc import Iterable, Sequence
from dataclasses import replace

from slipstream.config.scenarios.lists import Scenario, identify_value
from slipstream.config.scenarios.marks import MarkedScenario, MarkIndex, list_arguments
from slipstream.config.user_code.argument_values import MAX_DEPTH
from slipstream.config.values import Json


def identify_data(scenario: Scenario, env_kwargs: Json, defaults: Json) -> str:
    """Return a checksum of what a scenario plays above `env_kwargs`; `defaults` are those of the constructor."""
    whole = _drop_defaults(replace(scenario, env_kwargs=env_kwargs | scenario.env_kwargs), defaults)
    values = {(name, identify_value(_resolve_paths(value))) for name, value in list_arguments(whole)}
    return identify_value(sorted(values))


def _drop_defaults(scenario: Scenario, defaults: Json) -> Scenario:
    def is_default(name: str, value: object) -> bool:
        if name not in defaults:
            return False
        return identify_value(_resolve_paths(value)) == identify_value(_resolve_paths(defaults[name]))

    kept = {name: value for name, value in scenario.env_kwargs.items() if not is_default(name, value)}
    return replace(scenario, env_kwargs=kept)


def _resolve_paths(value: object, depth: int = MAX_DEPTH) -> object:
    """Give all spellings of a path one text."""
    if isinstance(value, str | os.PathLike):
        path = os.path.expanduser(value)
        return os.path.realpath(path) if os.path.exists(path) else os.path.normpath(value)
    if depth and isinstance(value, dict):
        return {key: _resolve_paths(item, depth - 1) for key, item in value.items()}
    if depth and isinstance(value, list | tuple):
        return [_resolve_paths(item, depth - 1) for item in value]
    return value


def number_units(scenarios: Sequence[Scenario], env_kwargs: Json, defaults: Json) -> dict[str, int]:
    """Give the entries of a list that differ only in their seeds the same number, by their names.

    Where all do, the seed is what chooses a scenario.
    """
    keys: list[object] = [identify_data(each, env_kwargs, defaults) for each in scenarios]
    if len(set(keys)) == 1:
        keys = [each.name if each.seed is None else each.seed for each in scenarios]
    numbers: dict[object, int] = {}
    return {each.name: numbers.setdefault(key, len(numbers)) for each, key in zip(scenarios, keys, strict=True)}


def merge_units(units: dict[str, int], pairs: Iterable[tuple[str, str]]) -> dict[str, int]:
    """Give both names of each pair one number."""
    merged = dict(units)
    members: dict[int, list[str]] = defaultdict(list)
    for name, unit in units.items():
        members[unit].append(name)
    for first, second in pairs:
        if merged[first] != merged[second]:
            moved = members.pop(merged[second])
            members[merged[first]] += moved
            merged |= dict.fromkeys(moved, merged[first])
    return merged


class SeenScenarios:
    """An index of scenarios by their checksums.

    Attributes:
        has_variety: they differ in more than their seeds, so that one without arguments is a scenario like any other.
    """

    def __init__(self, seen: Sequence[Scenario], defaults: Json) -> None:
        self.defaults = defaults
        self.seeds: defaultdict[str, set[int | None]] = defaultdict(set)
        for each in seen:
            if not isinstance(each, MarkedScenario):
                self.seeds[identify_data(each, {}, defaults)].add(each.seed)
        marked = [each for each in seen if isinstance(each, MarkedScenario)]
        self.marks = MarkIndex(marked, defaults)
        self.has_variety = len(self.seeds) > 1 or len({(each.mark, each.labels) for each in marked}) > 1

    def find_seeds(self, scenario: Scenario) -> set[int | None]:
        """Return the seeds of those that are this scenario, or that their checksums do not tell from it."""
        seeds = self.seeds.get(identify_data(scenario, {}, self.defaults), set())
        if not self.marks.marked:
            return seeds
        return seeds | {each.seed for each in self.marks.list_matches(scenario)}


def find_repeated_scenario(
    tested: Sequence[Scenario], env_kwargs: Json, seen: Sequence[Scenario], defaults: Json
) -> str:
    """Name one of the `tested`, above `env_kwargs`, that is among the `seen`. They count as in `number_units`."""
    index = SeenScenarios(seen, defaults)
    does_seed_choose = len({identify_data(each, env_kwargs, defaults) for each in tested}) == 1
    for each in tested:
        seeds = index.find_seeds(replace(each, env_kwargs=env_kwargs | each.env_kwargs))
        if not (each.options or each.env_kwargs or index.has_variety):
            is_repeated = each.seed is not None and each.seed in seeds
        elif does_seed_choose:
            is_repeated = each.seed in seeds
        else:
            is_repeated = bool(seeds)
        if is_repeated:
            return each.name
    return ""
