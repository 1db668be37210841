"""Groups the scenarios that may be the same, as they differ only in options of `reset` that one of them omits."""

from __future__ import annotations

from collections import defaultdict
from collections.abc import Iterator, Sequence
from dataclasses import replace
from itertools import chain
from typing import NamedTuple

from slipstream.config.scenarios.lists import Scenario
from slipstream.config.scenarios.marks import MarkedScenario
from slipstream.config.scenarios.repeats import SeenScenarios, identify_data
from slipstream.config.values import Json

CONSTRUCTOR = None  # the key of all `env_kwargs` among a scenario's checksums
Checksums = dict[str | None, str]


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


def list_candidates(tested: Sequence[Scenario], seen: Sequence[Scenario], defaults: Json) -> list[Candidates]:
    """List one group for each set of unshared values, as a default holds for every scenario.

    All scenarios have all their arguments.
    """
    plain = [each for each in seen if not isinstance(each, MarkedScenario)]
    marked = [each for each in seen if isinstance(each, MarkedScenario)]
    distinct: dict[object, Candidates] = {}
    for group in chain(_match_values(tested, plain, defaults), _match_marks(tested, marked, defaults)):
        own = [tested[position].options for position in group.positions]
        key = _identify_unshared(own, group.others[0]), _identify_unshared(group.others, own[0])
        distinct.setdefault(key, group)
    return list(distinct.values())


def _identify_unshared(listed: Sequence[Json], other: Json) -> frozenset[str]:
    unshared = ({name: value for name, value in options.items() if name not in other} for options in listed)
    return frozenset(identify_data(Scenario("", options=each), {}, {}) for each in unshared)


def _match_values(tested: Sequence[Scenario], seen: Sequence[Scenario], defaults: Json) -> Iterator[Candidates]:
    if not seen or len({frozenset(each.options) for each in (*tested, *seen)}) == 1:
        return
    if not any(each.options for each in seen) and not SeenScenarios(seen, defaults).has_variety:
        return  # training is that of an environment without a list
    seen_groups = _group_by_names(seen, defaults)
    for names, own in _group_by_names(tested, defaults).items():
        for other_names, others in seen_groups.items():
            if names == other_names:
                continue
            shared = list(names & other_names)
            matches = _group_by_values(others, shared)
            for values, positions in _group_by_values(own, shared).items():
                if values in matches:
                    yield Candidates(positions, [seen[each].options for each in matches[values]], len(shared) > 1)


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


def _match_marks(tested: Sequence[Scenario], seen: Sequence[Scenario], defaults: Json) -> Iterator[Candidates]:
    """Checksums do not show the names of options, so only one that the test adds can be found."""
    if not seen:
        return
    index = SeenScenarios(seen, defaults)
    for position, scenario in enumerate(tested):
        for omitted in scenario.options:
            options = {name: value for name, value in scenario.options.items() if name != omitted}
            if (options or index.has_variety) and index.find_seeds(replace(scenario, options=options)):
                yield Candidates([position], [options], bool(options))
