"""Recovers the findings of a test from its verdict, where the record of that test is missing."""

from __future__ import annotations

from slipstream.verdict.decision import Findings
from slipstream.verdict.record import CLONE, FINAL, PEAK, SAMPLED, PlayerId, Role
from slipstream.verdict.result import Verdict
from slipstream.verdict.statistics.claims import TOLERATED_FAILURES
from slipstream.verdict.statistics.comparison import Outcome


def recover_findings(verdict: Verdict) -> Findings:
    """A verdict knows its players only by their names."""
    infeasible = tuple(_identify_player(name, verdict) for name in verdict.infeasible_players)
    own = {CLONE: verdict.delivers_clone, PEAK: verdict.peak_steps, SAMPLED: not verdict.deterministic}
    return Findings(
        player=next((player for player, is_chosen in own.items() if is_chosen), FINAL),
        played=max(verdict.played, verdict.episodes, 1) if verdict.fresh else 0,
        opponents=tuple(_identify_player(name, verdict) for name in verdict.rules),
        comparisons={_identify_player(each.name, verdict): each for each in verdict.comparisons if verdict.fresh},
        infeasible=infeasible,
        excused=infeasible,
        target=_compare_with_target(verdict),
        has_failures=verdict.failures is not None and verdict.failures.fraction > TOLERATED_FAILURES,
        horizon=verdict.cut_at if verdict.base else 0,  # without `base`, only a baseline may have been cut
        metrics=verdict.metrics,
        feasible=verdict.feasible,
        is_incomplete=verdict.is_incomplete,
        is_one_episode=verdict.is_one_episode,
        training_mean=verdict.training_mean,
    )


def _identify_player(name: str, verdict: Verdict) -> PlayerId:
    others = [each for each in verdict.rules if each != verdict.base]
    if name in others:
        return PlayerId(Role.INIT if others.index(name) else Role.AGAINST, name)
    return PlayerId({verdict.base: Role.BASE, "random play": Role.RANDOM}.get(name, Role.CONSTANT), name)


def _compare_with_target(verdict: Verdict) -> Outcome | None:
    if verdict.target is None or not verdict.fresh:
        return None
    if verdict.low is None or verdict.high is None or verdict.played < verdict.listed:
        return "not distinguishable"
    if verdict.high < verdict.target:
        return "worse"
    return "better" if verdict.low >= verdict.target else "not distinguishable"
