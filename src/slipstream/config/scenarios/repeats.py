"""Recognizes the scenarios of training in a test, also by the checksums that a policy file has of them."""

from __future__ import annotations

from collections import defaultdict
from collections.abc import Iterator, Sequence
from dataclasses import dataclass, replace

from slipstream.config.protection.private_values import SUGGESTS_SECRET, URL, hide_arguments, list_private_parts
from slipstream.config.run import Run
from slipstream.config.scenarios.lists import (
    SPLITS,
    Scenario,
    identify_scenario,
    identify_value,
    list_played_scenarios,
    list_scenarios,
)
from slipstream.config.user_code.user_objects import UserObjects
from slipstream.config.values import Json


@dataclass(frozen=True)
class MarkedScenario(Scenario):
    """A scenario of which only the seed and checksums are known.

    `mark` is the checksum of its public values. `labels` are those of the private values that tell it from the other
    scenarios of its list, such as the name of its data file.
    """

    mark: str = ""
    labels: tuple[str, ...] = ()


def mark_scenarios(scenarios: Sequence[Scenario]) -> list[MarkedScenario]:
    """Return what may be shared of one list, whose entries have all their arguments.

    A guess can be tested against a checksum, so there is none of a private value that the scenarios have in common.
    """
    labelled = [dict(_label_arguments(each)) for each in scenarios]
    common: dict[str, set[str]] = {}
    for arguments in labelled:
        for name, labels in arguments.items():
            common[name] = common.get(name, labels) & labels
    marked = []
    for scenario, arguments in zip(scenarios, labelled, strict=True):
        own = sorted(label for name, labels in arguments.items() for label in labels - common[name])
        marked.append(MarkedScenario("", scenario.seed, mark=_identify_public_values(scenario), labels=tuple(own)))
    return marked


def _identify_public_values(scenario: Scenario) -> str:
    return identify_scenario(Scenario("", None, hide_arguments(scenario.options), hide_arguments(scenario.env_kwargs)))


def _label_arguments(scenario: Scenario) -> Iterator[tuple[str, set[str]]]:
    """Give the checksums of each argument's private values, unless it looks like a credential or an address."""
    for section, arguments in (("options", scenario.options), ("env_kwargs", scenario.env_kwargs)):
        for name, value in arguments.items():
            parts = list(list_private_parts(value, str(name)))
            text = f"{name} {value!r}" if parts else ""
            if parts and not (SUGGESTS_SECRET.search(text) or URL.search(text)):
                where = f"{section}.{name}"
                yield where, {identify_value([where, identify_value(part)]) for part in parts}


class _SeenScenarios:
    """An index of scenarios by their checksums."""

    def __init__(self, seen: Sequence[Scenario]) -> None:
        self.seeds: defaultdict[str, set[int | None]] = defaultdict(set)
        self.marked: defaultdict[tuple[str, str], list[MarkedScenario]] = defaultdict(list)
        for each in seen:
            if isinstance(each, MarkedScenario):
                self.marked[each.mark, min(each.labels, default="")].append(each)
            else:
                self.seeds[identify_scenario(each)].add(each.seed)

    def find_seeds(self, scenario: Scenario) -> set[int | None]:
        """Return the seeds of those that are this scenario, or that their checksums do not tell from it."""
        seeds = self.seeds.get(identify_scenario(scenario), set())
        if not self.marked:
            return seeds
        mark = _identify_public_values(scenario)
        labels = {label for _, own in _label_arguments(scenario) for label in own}
        similar = (each for label in ("", *labels) for each in self.marked.get((mark, label), ()))
        return seeds | {each.seed for each in similar if labels.issuperset(each.labels)}


def find_repeated_scenario(tested: Sequence[Scenario], env_kwargs: Json, seen: Sequence[Scenario]) -> str:
    """Name one of the `tested`, above `env_kwargs`, that is among the `seen`. They count as in `number_units`."""
    index = _SeenScenarios(seen)
    does_seed_choose = len(set(map(identify_scenario, tested))) == 1
    for each in tested:
        seeds = index.find_seeds(replace(each, env_kwargs=env_kwargs | each.env_kwargs))
        if not (each.options or each.env_kwargs):
            is_repeated = each.seed is not None and each.seed in seeds
        elif does_seed_choose:
            is_repeated = each.seed in seeds
        else:
            is_repeated = bool(seeds)
        if is_repeated:
            return each.name
    return ""


def find_leaked_scenario(run: Run, objects: UserObjects, earlier: Sequence[Scenario] = ()) -> str:
    """Name a scenario of the list `test` that another list has too, or that an `earlier` segment has played."""
    if "test" not in run.scenarios:
        return ""
    seen = [each for split in SPLITS[:2] for each in list_played_scenarios(run, objects, split)]
    tested = list_scenarios(run, objects, "test")
    return find_repeated_scenario(tested, run.env_kwargs | run.evaluate_env_kwargs, [*seen, *earlier])
