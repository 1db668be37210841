"""Pairs the scenarios that may be the same, as they differ only in options of `reset` that one of them omits."""

from __future__ import annotations

from collections import defaultdict
from collections.abc import Iterator, Sequence
from dataclasses import replace
from itertools import chain, islice
from typing import NamedTuple

from slipstream.config.scenarios.lists import Scenario
from slipstream.config.scenarios.marks import MarkedScenario
from slipstream.config.scenarios.repeats import SeenScenarios, identify_data
from slipstream.config.values import Json

MAX_CANDIDATES = 32  # each costs a few steps of the simulator
CONSTRUCTOR = None  # the key of all `env_kwargs` among a scenario's checksums
Checksums = dict[str | None, str]


class Candidate(NamedTuple):
    """The index of a scenario in the test's list, and the options of one of training that may play the same."""

    position: int
    options: Json


def list_candidates(tested: Sequence[Scenario], seen: Sequence[Scenario], defaults: Json) -> list[Candidate]:
    """List one for each way in which the options differ. All scenarios have all their arguments."""
    plain = [each for each in seen if not isinstance(each, MarkedScenario)]
    marked = [each for each in seen if isinstance(each, MarkedScenario)]
    found = chain(_pair_by_values(tested, plain, defaults), _pair_by_marks(tested, marked, defaults))
    distinct: dict[tuple[str, str], Candidate] = {}
    for each in islice(found, len(tested) + len(seen)):
        own = tested[each.position].options
        distinct.setdefault((_identify_surplus(own, each.options), _identify_surplus(each.options, own)), each)
        if len(distinct) == MAX_CANDIDATES:
            break
    return list(distinct.values())


def _identify_surplus(options: Json, others: Json) -> str:
    surplus = {name: value for name, value in options.items() if name not in others}
    return identify_data(Scenario("", options=surplus), {}, {})


def _pair_by_values(tested: Sequence[Scenario], seen: Sequence[Scenario], defaults: Json) -> Iterator[Candidate]:
    if not seen or len({frozenset(each.options) for each in (*tested, *seen)}) == 1:
        return
    seen_groups = _group_by_names(seen, defaults)
    for names, own in _group_by_names(tested, defaults).items():
        for other_names, others in seen_groups.items():
            shared = list(names & other_names)
            if names == other_names or shared == [CONSTRUCTOR]:
                continue
            by_values = defaultdict(list)
            for position, checksums in others.items():
                by_values[tuple(checksums[name] for name in shared)].append(seen[position])
            for position, checksums in own.items():
                for other in by_values[tuple(checksums[name] for name in shared)]:
                    yield Candidate(position, other.options)


def _group_by_names(scenarios: Sequence[Scenario], defaults: Json) -> dict[frozenset[str | None], dict[int, Checksums]]:
    groups: dict[frozenset[str | None], dict[int, Checksums]] = defaultdict(dict)
    for position, scenario in enumerate(scenarios):
        checksums: Checksums = {CONSTRUCTOR: identify_data(replace(scenario, options={}), {}, defaults)}
        for name, value in scenario.options.items():
            checksums[name] = identify_data(Scenario("", options={name: value}), {}, {})
        groups[frozenset(checksums)][position] = checksums
    return groups


def _pair_by_marks(tested: Sequence[Scenario], seen: Sequence[Scenario], defaults: Json) -> Iterator[Candidate]:
    """Checksums do not show the names of options, so only one that the test adds can be found."""
    if not seen:
        return
    index = SeenScenarios(seen, defaults)
    for position, scenario in enumerate(tested):
        for omitted in scenario.options:
            options = {name: value for name, value in scenario.options.items() if name != omitted}
            if options and index.find_seeds(replace(scenario, options=options)):
                yield Candidate(position, options)
