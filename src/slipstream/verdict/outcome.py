"""Sums up the findings of a test as won, lost or undecided."""

from __future__ import annotations

from slipstream.verdict.decision import Findings, Ground, Outcome
from slipstream.verdict.statistics.comparison import ONE_EPISODE
from slipstream.verdict.statistics.feasibility import list_violations

OF_TARGET = {
    "better": Outcome("won", Ground.REACHES_TARGET),
    "worse": Outcome("lost", Ground.BELOW_TARGET),
    "not distinguishable": Outcome("undecided", Ground.TARGET_NOT_SHOWN),
    None: Outcome("undecided", Ground.NO_OPPONENT),
}


def decide_outcome(findings: Findings) -> Outcome:
    """Only the user's own player or target can be won against, as random play is easy to beat."""
    if list_violations(findings.metrics):
        return Outcome("lost", Ground.VIOLATES_LIMIT)
    if findings.defeats:
        return Outcome("lost", Ground.WORSE, tuple(findings.defeats))
    if findings.lost_stresses:
        return Outcome("lost", Ground.WORSE_UNDER_STRESS, findings.opponents[:1])
    if findings.target == "worse" and not findings.opponents:
        return OF_TARGET[findings.target]
    if not findings.played:
        return Outcome("undecided", Ground.NOT_TESTED)
    if findings.feasible is False:
        return Outcome("undecided", Ground.LIMITS_NOT_SHOWN)
    if findings.has_failures:
        return Outcome("undecided", Ground.FAILURES)
    if findings.lacks_stresses:
        return Outcome("undecided", Ground.STRESS_NOT_PLAYED, findings.opponents[:1])
    return _compare_with_opponents(findings) if findings.opponents else OF_TARGET[findings.target]


def _compare_with_opponents(findings: Findings) -> Outcome:
    beaten = []
    for player in findings.opponents:
        comparison = findings.comparisons.get(player)
        if comparison is not None and comparison.outcome == "better":
            beaten.append(player)
        elif player not in findings.infeasible:
            is_one_episode = comparison is not None and comparison.withheld == ONE_EPISODE
            return Outcome("undecided", Ground.ONE_EPISODE if is_one_episode else Ground.NOT_BETTER, (player,))
    if beaten:
        return Outcome("won", Ground.BETTER, tuple(beaten))
    return Outcome("won", Ground.ALONE_FEASIBLE, findings.opponents[:1])
