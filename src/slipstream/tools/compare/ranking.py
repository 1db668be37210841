"""Ranks configurations by their final tests, and decides which differences to the best one are shown.

A difference has three sources of error: the seeds of either side, and the episodes that all runs share. The best
configuration is chosen by the same data, so the level of the intervals is divided among all pairs (Bonferroni).
"""

from __future__ import annotations

import math
from collections.abc import Mapping, Sequence
from dataclasses import dataclass, replace
from statistics import fmean

import numpy as np

from slipstream.tools.compare.final_test import FinalTest
from slipstream.verdict.statistics.claims import TOLERATED_FAILURES
from slipstream.verdict.statistics.estimate import keep_finite
from slipstream.verdict.statistics.intervals import ROUNDING, TAIL, estimate_joint_margin

BEST = "highest mean"
BEST_FEASIBLE = "highest feasible mean"
INFEASIBLE = "violates a limit"
WORSE = "worse"
UNDECIDED = "not distinguishable"
UNTESTED = "not tested"
LIMITS_NOT_SHOWN = "it is not shown to meet its limits"
Tests = Sequence[FinalTest | None]  # of each seed; None where the run or its test has failed


@dataclass(frozen=True)
class Standing:
    """One configuration in the ranking.

    Attributes:
        seeds: the runs that have a final test.
        mean: their mean final return, or lead in a game; `low` to `high` is its 95 % interval.
        outcome: `highest mean`; or beside that configuration `worse`, `not distinguishable` or `not tested`. With
            constraints also `highest feasible mean` and `violates a limit`.
        difference: its mean minus the first one. All intervals `difference_low` to `difference_high` hold together
            with 95 % confidence.
        withheld: why the data cannot decide, if there is a reason besides the interval.
        feasible: True if each run is shown to meet its limits, or has none; False if one is shown to violate one.
    """

    name: str
    seeds: int
    outcome: str
    mean: float | None = None
    low: float | None = None
    high: float | None = None
    difference: float | None = None
    difference_low: float | None = None
    difference_high: float | None = None
    withheld: str = ""
    feasible: bool | None = None


def rank_configurations(tests: Mapping[str, Tests]) -> list[Standing]:
    """Order the configurations by their limits and then by their means, and compare each with the first."""
    means = {name: fmean(test.mean for test in _list_taken(own)) for name, own in tests.items() if _list_taken(own)}
    feasible = {name: _are_feasible(_list_taken(tests[name])) for name in means}
    order = sorted(means, key=lambda name: ((True, None, False).index(feasible[name]), -means[name]))
    tail = _divide_tail(len(order))
    ranking = []
    for name in order:
        taken = _list_taken(tests[name])
        own = _tabulate(taken, _list_shared_scenarios(taken))
        margin = _add_episode_error(estimate_joint_margin([own.mean(1)]), own.mean(0), TAIL) if own.size else math.inf
        figures = means[name], keep_finite(means[name] - margin), keep_finite(means[name] + margin)
        if name == order[0]:
            outcome = BEST if means[name] == max(means.values()) else BEST_FEASIBLE
            ranking.append(Standing(name, len(taken), outcome, *figures))
            continue
        difference, margin, withheld = _subtract_best(tests[name], tests[order[0]], tail)
        is_worse = difference + margin < -ROUNDING * abs(means[name])
        if is_worse and not _leads_directly(tests[order[0]], name):
            is_worse = False
            withheld = "the best one leads only against the fixed opponents, and not in their direct matches"
        ends = keep_finite(difference - margin), keep_finite(difference + margin)
        outcome = WORSE if is_worse else UNDECIDED
        ranking.append(Standing(name, len(taken), outcome, *figures, difference, *ends, withheld))
    ranking = [_apply_limits(each, feasible[each.name], feasible[order[0]]) for each in ranking]
    return ranking + [Standing(name, 0, UNTESTED) for name in tests if name not in means]


def _are_feasible(tests: Sequence[FinalTest]) -> bool | None:
    decided = {is_met for test in tests for is_met in test.limits.values()}
    if False in decided:
        return False
    return None if None in decided else True


def _apply_limits(standing: Standing, feasible: bool | None, is_first_feasible: bool | None) -> Standing:
    """Only a feasible configuration is called better, and a violation outweighs any return."""
    standing = replace(standing, feasible=feasible)
    if feasible is False:
        return replace(standing, outcome=INFEASIBLE, withheld="")
    if feasible is None and not (is_first_feasible and standing.outcome == WORSE):
        return replace(standing, outcome=UNDECIDED, withheld=LIMITS_NOT_SHOWN)
    return standing


def _leads_directly(best: Tests, name: str) -> bool:
    """Exploiting a fixed opponent can make a player weaker. Before any direct match there is no objection."""
    leads = [test.direct_leads[name] for test in _list_taken(best) if name in test.direct_leads]
    return not leads or fmean(leads) > 0


def count_needed_seeds(configurations: int) -> int:
    """Count the seeds without which none of so many configurations can be shown to be better."""
    return math.ceil(_count_needed_samples(_divide_tail(configurations)) / 2)


def _divide_tail(configurations: int) -> float:
    return TAIL / max(1, math.comb(configurations, 2))


def _list_taken(tests: Tests) -> list[FinalTest]:
    return [test for test in tests if test is not None]


def _list_shared_scenarios(tests: Sequence[FinalTest]) -> list[str]:
    return [scenario for scenario in tests[0].values if all(scenario in test.values for test in tests)]


def _tabulate(tests: Sequence[FinalTest], scenarios: Sequence[str]) -> np.ndarray:
    """Return the values `[seeds, scenarios]`."""
    return np.array([[test.values[scenario] for scenario in scenarios] for test in tests])


def _subtract_best(own: Tests, best: Tests, tail: float) -> tuple[float, float, str]:
    """Return the difference of the means, its margin, and why that is infinite."""
    ours = _list_taken(own)
    theirs = _list_taken(best)
    scenarios = _list_shared_scenarios([*ours, *theirs])
    if withheld := _find_objection(ours, best, len(scenarios), tail):
        return fmean(test.mean for test in ours) - fmean(test.mean for test in theirs), math.inf, withheld
    lower = _tabulate(ours, scenarios)
    higher = _tabulate(theirs, scenarios)
    by_scenario = lower.mean(0) - higher.mean(0)
    by_seed = [lower.mean(1), higher.mean(1)]
    # A side whose seeds agree may have been lucky, so the interval also holds if both vary as the wider one does.
    wider = max(by_seed, key=lambda means: means.var(ddof=1) / len(means))
    of_seeds = max(estimate_joint_margin(by_seed, tail), estimate_joint_margin([wider, wider], tail))
    return float(by_scenario.mean()), _add_episode_error(of_seeds, by_scenario, tail), ""


def _add_episode_error(margin: float, by_scenario: np.ndarray, tail: float) -> float:
    """Each part keeps its own quantile, so that many episodes do not make up for few seeds."""
    return math.hypot(margin, estimate_joint_margin([by_scenario], tail))


def _count_needed_samples(tail: float) -> int:
    """Count the samples that must all fall one way before chance is excluded, as in a sign test.

    Runs often either learn or do not, and episodes either succeed or fail. A few such values may show no variance
    at all, so Student's interval alone would be too narrow.
    """
    return math.ceil(-math.log2(tail))


def _find_objection(ours: Sequence[FinalTest], best: Tests, scenarios: int, tail: float) -> str:
    theirs = _list_taken(best)
    needed = _count_needed_samples(tail)
    if len(theirs) < len(best):  # the mean of its surviving runs flatters it
        return "a run of the best configuration has failed"
    if min(len(ours), len(theirs)) < 2 or len(ours) + len(theirs) < needed:
        return f"that needs {math.ceil(needed / 2)} seeds"
    for tests in (ours, theirs):
        if sum(test.failed for test in tests) > TOLERATED_FAILURES * sum(test.played for test in tests):
            return "the environment has failed in too many episodes"
    if scenarios < needed:
        return f"that needs {needed} independent episodes, not {scenarios}"
    return next((test.objection for test in (*ours, *theirs) if test.objection), "")
