"""What the episodes of a stress test show, and the line that says it."""

from __future__ import annotations

import math
from collections.abc import Iterable, Sequence
from dataclasses import dataclass, replace
from typing import Literal

from slipstream.digits import format_figure
from slipstream.verdict.episode import list_completed
from slipstream.verdict.metrics import Yardstick
from slipstream.verdict.perturbations import OF_SENSORS, UNCHANGED, Stress, split_name
from slipstream.verdict.record import SAME_RETURN, Play
from slipstream.verdict.statistics import claims
from slipstream.verdict.statistics.claims import Checks, Evidence
from slipstream.verdict.statistics.estimate import estimate_player
from slipstream.verdict.statistics.feasibility import MetricJudge, list_violations
from slipstream.verdict.statistics.repeats import drop_repeats

StressOutcome = Literal["survived", "lost", "infeasible", "undecided", "no effect", "not played"]
ESCAPES_NOISE = "the controller reads the environment or info, which have no noise"
MAX_NAMED_STRESSES = 3  # of those that were not decided


@dataclass(frozen=True)
class StressResult:
    """A policy against the user's player under one stress.

    Attributes:
        outcome: `survived` if the policy is shown to be better, and `lost` if it is shown to be worse or if it fails.
            It is `infeasible` if it is shown to violate a limit. With `no effect`, the episodes were those of the
            unchanged plant.
        mean, other_mean: the returns of both, in so many `episodes`.
        low, high: the 95 % interval of their difference.
        note: what has failed, or why the figures decide nothing.
    """

    stress: Stress
    outcome: StressOutcome = "not played"
    mean: float | None = None
    other_mean: float | None = None
    low: float | None = None
    high: float | None = None
    episodes: int = 0
    note: str = ""

    def describe_figures(self) -> str:
        """Give both returns, and the note."""
        figures = ""
        if self.mean is not None and self.other_mean is not None:
            figures = f"{format_figure(self.mean)} against {format_figure(self.other_mean)}"
        return "; ".join(filter(None, [figures, self.note]))

    def __str__(self) -> str:
        figures = self.describe_figures()
        return f"{self.stress} ({figures})" if figures else str(self.stress)


def meets_sensors(stresses: Iterable[Stress]) -> bool:
    """Tell whether one of these perturbs the observations."""
    return any(split_name(stress.name)[0] in OF_SENSORS for stress in stresses)


def count_least_scenarios(checks: Checks) -> int:
    """Count the scenarios from which a stress counts as played."""
    return checks.listed or claims.MIN_EQUAL_EPISODES


def judge_stress(stress: Stress, ours: Play, theirs: Play, checks: Checks, yardstick: Yardstick) -> StressResult:
    """Compare the `stressed` plays of two players by the rules of the verdict."""
    own, other = (each.stressed.get(stress, Play()) for each in (ours, theirs))
    result = _compare_returns(stress, own, other, checks)
    if result.outcome in ("lost", "not played") or result.mean is None:
        return result
    own_unchanged, other_unchanged = (each.stressed.get(UNCHANGED, each) for each in (ours, theirs))
    if stress != UNCHANGED and _is_repeated(own, own_unchanged, False) and _is_repeated(other, other_unchanged, True):
        return replace(result, outcome="no effect", note="")
    if violated := _list_violations(own, other, result.episodes, checks, yardstick):
        return replace(result, outcome="infeasible", note=violated)
    return result


def _is_repeated(stressed: Play, unchanged: Play, is_exact: bool) -> bool:
    """A network rounds differently in another batch, so only its returns are compared."""
    pairs = list(zip(stressed.episodes, unchanged.episodes, strict=False))
    if is_exact:
        return bool(pairs) and all(first.checksum == second.checksum for first, second in pairs)
    return bool(pairs) and all(math.isclose(first.total, second.total, rel_tol=SAME_RETURN) for first, second in pairs)


def _list_violations(ours: Play, theirs: Play, episodes: int, checks: Checks, yardstick: Yardstick) -> str:
    if not yardstick.constraints:
        return ""
    judge = MetricJudge(yardstick, checks, occurred=[metric.name for metric in yardstick.metrics])
    results = judge.summarize(estimate_player(ours.episodes[:episodes]), estimate_player(theirs.episodes[:episodes]))
    return ", ".join(f"{name} is {format_figure(results[name].mean or 0.0)}" for name in list_violations(results))


def _compare_returns(stress: Stress, ours: Play, theirs: Play, checks: Checks) -> StressResult:
    """The rare catastrophes of training are left to the verdict."""
    if theirs.error:
        return StressResult(stress, "undecided", note=f"the controller fails: {_shorten_error(theirs.error)}")
    if ours.error:
        return StressResult(stress, "lost", note=f"it fails: {_shorten_error(ours.error)}")
    played = min(len(ours.episodes), len(theirs.episodes))
    if played < count_least_scenarios(checks):
        return StressResult(stress)
    count = len(drop_repeats(ours.episodes[:played])) if checks.order == "in order" else played
    own, other = ours.episodes[:count], theirs.episodes[:count]
    failures, other_failures = (count - len(list_completed(each)) for each in (own, other))
    result = StressResult(stress, "undecided", episodes=count)
    if count not in (failures, other_failures):
        estimates = [replace(estimate_player(each), played=played) for each in (own, other)]
        comparison = claims.decide_comparison(Evidence(estimates[0], estimates[1], "the controller", checks))
        outcome: StressOutcome = "lost" if comparison.outcome == "worse" else "undecided"
        note = "" if comparison.is_won else comparison.withheld
        figures = estimates[0].interval.mean, comparison.mean, comparison.low, comparison.high
        result = StressResult(stress, "survived" if comparison.is_won else outcome, *figures, count, note)
    if failures - other_failures > claims.TOLERATED_FAILURES * count:
        return replace(result, outcome="lost", note=f"the environment fails in {failures} of its {count} episodes")
    return replace(result, note=claims.FAILED) if result.mean is None else result


def _shorten_error(error: str) -> str:
    return error.removeprefix("controller: ").partition(" for the observation ")[0]


def select_results(results: Sequence[StressResult], *outcomes: StressOutcome) -> list[StressResult]:
    """Select those with one of these outcomes."""
    return [result for result in results if result.outcome in outcomes]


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
    return "; ".join(clauses)


def _name_stresses(results: Sequence[StressResult]) -> str:
    """The lowest lead comes first, as it may be a loss that these episodes are too few to show."""
    ranked = sorted(results, key=lambda result: (result.mean or 0.0) - (result.other_mean or 0.0))
    names = [str(replace(result, note="")) for result in ranked[:MAX_NAMED_STRESSES]]
    rest = len(results) - len(names)
    return " and ".join([*names, f"under {rest} more"] if rest else names)
