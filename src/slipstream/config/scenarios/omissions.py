"""Groups the scenarios that may be the same, as they differ only in options of `reset` that one of them omits."""

from __future__ import annotations

from collections import defaultdict
from collections.abc import Iterator, Sequence
from dataclasses import replace
from itertools import combinations, product
from typing import NamedTuple

from slipstream.config.scenarios.lists import Scenario, identify_value
from slipstream.config.scenarios.marks import MarkedScenario, MarkIndex
from slipstream.config.scenarios.repeats import SeenScenarios, identify_data
from slipstream.config.values import Json

CONSTRUCTOR = None  # the key of all `env_kwargs` among a scenario's checksums
Checksums = dict[str | None, str]
NamedGroup = tuple[frozenset[str | None], dict[int, Checksums]]  # the scenarios that give these names, by position


class Candidates(NamedTuple):
    """Scenarios of a test and of training that agree in all options that both give.

    Attributes:
        positions: those of the test, in its list.
        others: the options of those of training.
        has_shared_option: both give at least one.
    """

    positions: list[int]
    others: list[Json]
    has_shared_option: bool


class Variants(NamedTuple):
    """The positions of scenarios that give two different sets of options, and agree in those that both sets have."""

    positions: list[int]
    others: list[int]
    has_shared_option: bool


def list_candidates(tested: Sequence[Scenario], seen: Sequence[Scenario], defaults: Json) -> list[Candidates]:
    """List every group, as a default may depend on other options. All scenarios have all their arguments."""
    plain = [each for each in seen if not isinstance(each, MarkedScenario)]
    marked = [each for each in seen if isinstance(each, MarkedScenario)]
    return [*_match_values(tested, plain, defaults), *_match_marks(tested, marked, defaults)]


def list_variants(scenarios: Sequence[Scenario], defaults: Json) -> list[Variants]:
    """List the groups within one list, whose entries have all their arguments."""
    if len({frozenset(each.options) for each in scenarios}) < 2:
        return []
    groups = combinations(_group_by_names(scenarios, defaults).items(), 2)
    return [each for first, second in groups for each in _match_groups(first, second)]


def _match_values(tested: Sequence[Scenario], seen: Sequence[Scenario], defaults: Json) -> Iterator[Candidates]:
    if not seen or len({frozenset(each.options) for each in (*tested, *seen)}) == 1:
        return
    if not any(each.options for each in seen) and not SeenScenarios(seen, defaults).has_variety:
        return  # training is that of an environment without a list
    for own, other in product(_group_by_names(tested, defaults).items(), _group_by_names(seen, defaults).items()):
        for positions, others, has_shared_option in _match_groups(own, other):
            yield Candidates(positions, [seen[each].options for each in others], has_shared_option)


def _match_groups(first: NamedGroup, second: NamedGroup) -> Iterator[Variants]:
    if first[0] == second[0]:
        return
    shared = list(first[0] & second[0])
    matches = _group_by_values(second[1], shared)
    for values, positions in _group_by_values(first[1], shared).items():
        if values in matches:
            yield Variants(positions, matches[values], len(shared) > 1)


def _group_by_values(scenarios: dict[int, Checksums], names: Sequence[str | None]) -> dict[object, list[int]]:
    groups: dict[object, list[int]] = defaultdict(list)
    for position, checksums in scenarios.items():
        groups[tuple(checksums[name] for name in names)].append(position)
    return groups


def _group_by_names(scenarios: Sequence[Scenario], defaults: Json) -> dict[frozenset[str | None], dict[int, Checksums]]:
    groups: dict[frozenset[str | None], dict[int, Checksums]] = defaultdict(dict)
    for position, scenario in enumerate(scenarios):
        checksums: Checksums = {CONSTRUCTOR: identify_data(replace(scenario, options={}), {}, defaults)}
        for name, value in scenario.options.items():
            checksums[name] = identify_data(Scenario("", options={name: value}), {}, {})
        groups[frozenset(checksums)][position] = checksums
    return groups


def _match_marks(tested: Sequence[Scenario], seen: Sequence[MarkedScenario], defaults: Json) -> Iterator[Candidates]:
    """A mark cannot be played, so a scenario is compared with itself, without the options that it adds."""
    has_variety = SeenScenarios(seen, defaults).has_variety
    by_names: dict[frozenset[str], list[MarkedScenario]] = defaultdict(list)
    for each in seen:
        by_names[frozenset(each.arguments)].append(each)
    for names, marked in by_names.items():
        index = MarkIndex(marked, defaults)
        for position, scenario in enumerate(tested):
            options = {name: value for name, value in scenario.options.items() if identify_value(str(name)) in names}
            is_added = len(options) < len(scenario.options)
            if is_added and (options or has_variety) and index.list_matches(replace(scenario, options=options)):
                yield Candidates([position], [options], bool(options))
