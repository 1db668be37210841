"""The checksums by which a policy file recognizes its scenarios of training, without holding their texts."""

from __future__ import annotations

import os
import re
from collections.abc import Callable, Sequence
from contextlib import suppress
from dataclasses import dataclass, replace
from hashlib import blake2b

from slipstream.config.protection.private_values import SUGGESTS_SECRET, URL, is_private, list_private_parts
from slipstream.config.scenarios.lists import Scenario, identify_value

SAMPLED_BYTES = 65_536  # at each end of a file, as a list may name gigabytes
ASSIGNED_SECRET = re.compile(rf"(?:{SUGGESTS_SECRET.pattern})\w*['\"]?\s*[=:]", re.IGNORECASE)
Labels = dict[str, set[str]]  # by the names of arguments


@dataclass(frozen=True)
class MarkedScenario(Scenario):
    """A scenario of which only the seed and checksums are known.

    `mark` is the checksum of its public values. `labels` are those of the private values that tell it from the other
    scenarios of its list, such as its data file.
    """

    mark: str = ""
    labels: tuple[str, ...] = ()


def mark_scenarios(scenarios: Sequence[Scenario]) -> list[MarkedScenario]:
    """Return what may be shared of one list, whose entries have all their arguments.

    A scenario with a file is marked twice, by the file's name and by its content, as either may change.
    """
    marked = []
    by_text = _list_own_labels(scenarios, _identify_text)
    by_content = _list_own_labels(scenarios, _identify_content)
    for scenario, texts, contents in zip(scenarios, by_text, by_content, strict=True):
        mark = identify_public_values(scenario)
        marked.append(MarkedScenario("", scenario.seed, mark=mark, labels=texts))
        if contents != texts and len(contents) == len(texts):  # there are fewer if all files have one content
            marked.append(MarkedScenario("", scenario.seed, mark=mark, labels=contents))
    return marked


def list_shorter_spellings(scenarios: Sequence[Scenario]) -> list[list[Scenario]]:
    """Return a list without each public option that is constant in it, and without all, as they may be defaults."""
    options = [{name: identify_value(value) for name, value in each.options.items()} for each in scenarios]
    if all(each == options[0] for each in options):
        return []
    public = [name for name, value in scenarios[0].options.items() if not is_private(value, str(name))]
    constant = [name for name in public if all(each.get(name) == options[0][name] for each in options)]
    omissions = dict.fromkeys([*((name,) for name in constant), tuple(constant)])
    return [[_omit_options(each, names) for each in scenarios] for names in omissions if names]


def _omit_options(scenario: Scenario, names: Sequence[str]) -> Scenario:
    return replace(scenario, options={name: value for name, value in scenario.options.items() if name not in names})


def list_arguments(scenario: Scenario) -> list[tuple[str, object]]:
    """List those of its constructor and of its `reset` alike, as a simulator may take its data in either."""
    return [(str(name), value) for each in (scenario.options, scenario.env_kwargs) for name, value in each.items()]


def identify_public_values(scenario: Scenario) -> str:
    """Return the `mark` of a scenario."""
    public = {(name, identify_value(value)) for name, value in list_arguments(scenario) if not is_private(value, name)}
    return identify_value(sorted(public))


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
