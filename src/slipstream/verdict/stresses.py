"""Puts the results of a stress test into one line."""

from __future__ import annotations

from collections.abc import Iterable, Sequence
from dataclasses import replace

from slipstream.verdict.decision import StressResult, select_results
from slipstream.verdict.perturbations import OF_SENSORS, UNCHANGED, Stress, split_name

ESCAPES_NOISE = "the controller reads the environment or info, which have no noise"
MAX_NAMED_STRESSES = 3  # of those that were not decided


def meets_sensors(stresses: Iterable[Stress]) -> bool:
    """Tell whether one of these perturbs the observations."""
    return any(split_name(stress.name)[0] in OF_SENSORS for stress in stresses)


def describe_stresses(results: Sequence[StressResult], other: str) -> str:
    """Name each loss to the `other` player, and count the rest. The text is empty without a stress test."""
    stresses = [result for result in results if result.stress != UNCHANGED]
    survived = select_results(stresses, "survived")
    unplayed = select_results(results, "not played")
    if len(unplayed) == len(results):
        return "not played, for lack of time" if results else ""
    if len(select_results(results, "survived")) == len(results):
        places = [str(UNCHANGED)] if len(stresses) < len(results) else []
        named = [str(each.stress) for each in stresses]
        places += [f"under each of {len(named)} stresses"] if len(named) > 1 else named
        return f"it still beats {other} {' and '.join(places)}"
    clauses = []
    if lost := select_results(results, "lost"):
        clauses.append(f"it loses to {other} {' and '.join(map(str, lost))}")
    if infeasible := select_results(results, "infeasible"):
        clauses.append(f"it violates a limit {' and '.join(f'{each.stress} ({each.note})' for each in infeasible)}")
    if survived:
        clauses.append(f"it still wins under {len(survived)} of {len(stresses)} stresses")
    if undecided := select_results(results, "undecided"):
        clauses.append(f"not decided {_name_stresses(undecided)}")
    if unaffected := select_results(results, "no effect"):
        clauses.append(f"nothing changes {' or '.join(str(each.stress) for each in unaffected)}")
    if unplayed:
        clauses.append(f"{len(unplayed)} had no time")
    if counts := {each.episodes for each in lost + undecided if each.mean is not None}:
        clauses.append(_describe_episodes(counts))
    return "; ".join(clauses)


def _describe_episodes(counts: set[int]) -> str:
    """A few episodes may be easier or harder than all those of the verdict."""
    if counts == {1}:
        return "each return is of one episode"
    span = " to ".join(map(str, sorted({min(counts), max(counts)})))
    return f"each return is a mean of {span} episodes"


def _name_stresses(results: Sequence[StressResult]) -> str:
    """The lowest lead comes first, as it may be a loss that these episodes are too few to show."""
    ranked = sorted(results, key=lambda result: (result.mean or 0.0) - (result.other_mean or 0.0))
    names = [str(replace(result, note="")) for result in ranked[:MAX_NAMED_STRESSES]]
    rest = len(results) - len(names)
    return " and ".join([*names, f"under {rest} more"] if rest else names)
