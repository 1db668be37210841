"""A NEMA dual-ring controller as a cyclic plan. libsumo reports no yellow and red times, so its XML is read."""

from __future__ import annotations

import gzip
from collections.abc import Iterable
from itertools import product
from xml.etree.ElementTree import Element, iterparse

from slipstream.envs.families.traffic.options import YELLOW
from slipstream.envs.families.traffic.plans import SignalPhase

Stage = tuple[Element, ...]  # one phase of each ring


def read_programs(files: Iterable[str]) -> dict[tuple[str, str], Element]:
    """The NEMA programs in a network and its additional files, by signal and program id."""
    logics = {}
    for name in files:
        with gzip.open(name) if name.endswith(".gz") else open(name, "rb") as file:
            for _, element in iterparse(file):
                if element.tag == "tlLogic" and element.get("type") == "NEMA":
                    logics[element.attrib["id"], element.get("programID", "")] = element
                elif element.tag not in ("phase", "param"):
                    element.clear()
    return logics


def build_cycle(logic: Element) -> list[SignalPhase]:
    """Every pair of phases that may be green together, each followed by the yellow and red that lead to the next."""
    stages, phases = _list_stages(logic), []
    for stage, following in zip(stages, [*stages[1:], stages[0]], strict=True):
        state, after = _merge_states(stage), _merge_states(following)
        shortest, longest = (
            _get_longest_duration(stage, name, _get_longest_duration(stage, "duration", 0))
            for name in ("minDur", "maxDur")
        )
        phases.append(SignalPhase(state, longest, shortest, longest))
        ending = tuple(phase for phase in stage if phase not in following)
        losing = [(a in "Gg" and b not in "Gg") or a + b == "Gg" for a, b in zip(state, after, strict=True)]
        for letter, seconds in (
            ("y", _get_longest_duration(ending, "yellow", YELLOW)),
            ("r", _get_longest_duration(ending, "red", 0)),
        ):
            if seconds and any(losing):
                shown = "".join(letter if loses else a for a, loses in zip(state, losing, strict=True))
                phases.append(SignalPhase(shown, seconds, seconds, seconds))
    return phases


def _list_stages(logic: Element) -> list[Stage]:
    """Two phases may be green together if they are of different rings and between the same barriers."""
    named = {phase.get("name"): phase for phase in logic.iter("phase")}
    lists = {p.get("key"): p.get("value", "").replace(" ", "").split(",") for p in logic.iter("param")}
    barriers = lists.get("barrier2Phases") or lists["coordinatePhases"], lists["barrierPhases"]
    sides = []
    for i in range(2):
        ring = [name for name in lists[f"ring{i + 1}"] if name in named]
        start = ring.index(barriers[1][i]) + 1
        ring = ring[start:] + ring[:start]
        middle = ring.index(barriers[0][i]) + 1
        sides.append((ring[:middle], ring[middle:] or ring[-1:]))
    return [tuple(named[name] for name in pair) for side in zip(*sides, strict=True) for pair in product(*side)]


def _merge_states(stage: Stage) -> str:
    """Merge the signal states of a stage's phases, keeping each link's most permissive letter."""
    links = zip(*(phase.attrib["state"] for phase in stage), strict=True)
    return "".join(max(letters, key="rsgG".find) for letters in links)


def _get_longest_duration(phases: Stage, name: str, default: float) -> float:
    return max((float(phase.get(name, default)) for phase in phases), default=0.0)
