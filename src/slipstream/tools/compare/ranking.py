"""Ranks configurations by their final tests, and decides which differences to the best one are shown.

A difference has three sources of error: the seeds of either side, and the episodes that all runs share. The best
configuration is chosen by the same data, so the level of the intervals is divided among all pairs (Bonferroni).
"""

from __future__ import annotations

import math
from collections.abc import Mapping, Sequence
from dataclasses import dataclass
from statistics import fmean

import numpy as np

from slipstream.tools.compare.final_test import FinalTest
from slipstream.verdict.statistics.claims import TOLERATED_FAILURES
from slipstream.verdict.statistics.estimate import keep_finite
from slipstream.verdict.statistics.intervals import ROUNDING, TAIL, estimate_joint_margin

BEST = "highest mean"
WORSE = "worse"
UNDECIDED = "not distinguishable"
UNTESTED = "not tested"
Tests = Sequence[FinalTest | None]  # of each seed; None where the run or its test has failed


@dataclass(frozen=True)
class Standing:
    """One configuration in the ranking.

    Attributes:
        seeds: the runs that have a final test.
        mean: their mean final return, or lead in a game; `low` to `high` is its 95 % interval.
        outcome: `highest mean`; or beside that configuration `worse`, `not distinguishable` or `not tested`.
        difference: its mean minus the highest one. All intervals `difference_low` to `difference_high` hold together
            with 95 % confidence.
        withheld: why the data cannot decide, if there is a reason besides the interval.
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


def rank_configurations(tests: Mapping[str, Tests]) -> list[Standing]:
    """Order the configurations by their means, the best first, and compare each with that one."""
    means = {name: fmean(test.mean for test in _list_taken(own)) for name, own in tests.items() if _list_taken(own)}
    order = sorted(means, key=means.__getitem__, reverse=True)
    tail = _divide_tail(len(order))
    ranking = []
    for name in order:
        taken = _list_taken(tests[name])
        own = _tabulate(taken, _list_shared_scenarios(taken))
        margin = _add_episode_error(estimate_joint_margin([own.mean(1)]), own.mean(0), TAIL) if own.size else math.inf
        figures = means[name], keep_finite(means[name] - margin), keep_finite(means[name] + margin)
        if name == order[0]:
            ranking.append(Standing(name, len(taken), BEST, *figures))
            continue
        difference, margin, withheld = _subtract_best(tests[name], tests[order[0]], tail)
        is_worse = difference + margin < -ROUNDING * abs(means[name])
        if is_worse and not _leads_directly(tests[order[0]], name):
            is_worse = False
            withheld = "the best one leads only against the fixed opponents, and not in their direct matches"
        ends = keep_finite(difference - margin), keep_finite(difference + margin)
        outcome = WORSE if is_worse else UNDECIDED
        ranking.append(Standing(name, len(taken), outcome, *figures, difference, *ends, withheld))
    return ranking + [Standing(name, 0, UNTESTED) for name in tests if name not in means]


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
