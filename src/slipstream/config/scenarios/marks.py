"""The checksums by which a policy file recognizes its scenarios of training, without holding their texts."""

from __future__ import annotations

import os
import re
from collections import defaultdict
from collections.abc import Callable, Sequence
from contextlib import suppress
from dataclasses import dataclass
from functools import cached_property
from hashlib import blake2b

from slipstream.config.protection.private_values import SUGGESTS_SECRET, URL, is_private, list_private_parts
from slipstream.config.scenarios.lists import Scenario, identify_value
from slipstream.config.values import Json

SAMPLED_BYTES = 65_536  # at each end of a file, as a list may name gigabytes
ASSIGNED_SECRET = re.compile(rf"(?:{SUGGESTS_SECRET.pattern})\w*['\"]?\s*[=:]", re.IGNORECASE)
Arguments = dict[str, str]  # the checksums of values by those of their names; a private value has an empty one
Labels = dict[str, set[str]]  # by the names of arguments


@dataclass(frozen=True)
class MarkedScenario(Scenario):
    """A scenario of which only the seed and checksums are known.

    `mark` has the checksums of its arguments' names and public values. `labels` are those of the private values that
    tell it from the other scenarios of its list, such as its data file.
    """

    mark: str = ""
    labels: tuple[str, ...] = ()

    @cached_property
    def arguments(self) -> Arguments:
        """What `identify_arguments` has returned for it."""
        return {name: value for name, _, value in (each.partition(":") for each in self.mark.split())}


def mark_scenarios(scenarios: Sequence[Scenario]) -> list[MarkedScenario]:
    """Return what may be shared of one list, whose entries have all their arguments.

    A scenario with a file is marked twice, by the file's name and by its content, as either may change.
    """
    marked = []
    by_text = _list_own_labels(scenarios, _identify_text)
    by_content = _list_own_labels(scenarios, _identify_content)
    for scenario, texts, contents in zip(scenarios, by_text, by_content, strict=True):
        arguments = identify_arguments(scenario.env_kwargs | scenario.options)
        mark = " ".join(f"{name}:{value}" for name, value in sorted(arguments.items()))
        marked.append(MarkedScenario("", scenario.seed, mark=mark, labels=texts))
        if contents != texts and len(contents) == len(texts):  # there are fewer if all files have one content
            marked.append(MarkedScenario("", scenario.seed, mark=mark, labels=contents))
    return marked


def list_arguments(scenario: Scenario) -> list[tuple[str, object]]:
    """List those of its constructor and of its `reset` alike, as a simulator may take its data in either."""
    return [(str(name), value) for each in (scenario.options, scenario.env_kwargs) for name, value in each.items()]


def identify_arguments(arguments: Json) -> Arguments:
    """Return what may be shared of some arguments."""
    return {
        identify_value(str(name)): "" if is_private(value, str(name)) else identify_value(value)
        for name, value in arguments.items()
    }


def list_labels(scenario: Scenario) -> set[str]:
    """List all labels that a scenario may have been marked with."""
    labelled = [_label_arguments(scenario, identify) for identify in (_identify_text, _identify_content)]
    return {label for arguments in labelled for labels in arguments.values() for label in labels}


def _list_own_labels(scenarios: Sequence[Scenario], identify: Callable[[object], str]) -> list[tuple[str, ...]]:
    """A guess can be tested against a checksum, so there is none of a value that the scenarios have in common."""
    labelled = [_label_arguments(each, identify) for each in scenarios]
    common: Labels = {}
    for arguments in labelled:
        for name, labels in arguments.items():
            common[name] = common.get(name, labels) & labels
    return [tuple(sorted(label for name in each for label in each[name] - common[name])) for each in labelled]


def _label_arguments(scenario: Scenario, identify: Callable[[object], str]) -> Labels:
    """Give the checksums of each argument's private values, unless it is a credential or an address."""
    labels: Labels = {}
    for name, value in list_arguments(scenario):
        parts = list(list_private_parts(value, name))
        text = f"{name}={value!r}" if parts else ""
        if parts and not (ASSIGNED_SECRET.search(text) or URL.search(text)):
            labels.setdefault(name, set()).update(identify_value([name, identify(part)]) for part in parts)
    return labels


def _identify_text(value: object) -> str:
    return identify_value(os.path.normpath(value) if isinstance(value, str | os.PathLike) else value)


def _identify_content(value: object) -> str:
    path = os.path.expanduser(value) if isinstance(value, str | os.PathLike) else ""
    if os.path.isdir(path):
        return identify_value(os.path.realpath(path))
    if os.path.isfile(path):
        with suppress(OSError), open(path, "rb") as file:
            start = file.read(SAMPLED_BYTES)
            size = file.seek(0, os.SEEK_END)
            file.seek(max(size - SAMPLED_BYTES, 0))
            return f"{size} {blake2b(start + file.read()).hexdigest()}"
    return _identify_text(value)


class MarkIndex:
    """Finds the marked scenarios that agree with a scenario in all that it gives.

    An option that only they give may be the default of `reset`, which no checksum shows, so it is no difference.
    """

    def __init__(self, marked: Sequence[MarkedScenario], defaults: Json) -> None:
        self.marked = marked
        self.defaults = identify_arguments(defaults)
        self.tables: dict[object, dict[object, list[MarkedScenario]]] = {}

    def list_matches(self, scenario: Scenario) -> list[MarkedScenario]:
        """List those that their checksums do not tell from a scenario with all its arguments."""
        own = self._drop_defaults(identify_arguments(scenario.env_kwargs | scenario.options))
        public = tuple(sorted(name for name in own if own[name]))
        key = public, frozenset(own)
        if key not in self.tables:
            self.tables[key] = self._make_table(*key)
        values = tuple(own[name] for name in public)
        labels = list_labels(scenario)
        similar = (each for label in ("", *labels) for each in self.tables[key].get((values, label), ()))
        return [each for each in similar if labels.issuperset(each.labels)]

    def _drop_defaults(self, arguments: Arguments) -> Arguments:
        return {name: value for name, value in arguments.items() if not value or value != self.defaults.get(name)}

    def _make_table(self, public: Sequence[str], given: frozenset[str]) -> dict[object, list[MarkedScenario]]:
        """Index them by their `public` values and first label, unless another public value is known to differ."""
        known = (given | self.defaults.keys()).difference(public)
        table: dict[object, list[MarkedScenario]] = defaultdict(list)
        for each in self.marked:
            arguments = self._drop_defaults(each.arguments)
            if not any(arguments.get(name) for name in known):
                table[tuple(map(arguments.get, public)), min(each.labels, default="")].append(each)
        return table
