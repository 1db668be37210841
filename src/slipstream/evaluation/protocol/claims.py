"""The one function that says "better" or "worse", and the evidence that it needs for that."""

from __future__ import annotations

from dataclasses import dataclass, replace

from slipstream.evaluation.comparison import ONE_EPISODE, Comparison, Difference, Outcome, measure_difference
from slipstream.evaluation.estimate import Estimate
from slipstream.evaluation.protocol.staging import Staging
from slipstream.watch.intervals import ROUNDING

MIN_EPISODES = 3  # of a player that is called better
MIN_EQUAL_EPISODES = 6  # that show an environment to have only one; a choice of two gives so many once in 32 times
TOLERATED_FAILURES = 0.01  # more than the loser's, as a fraction of the episodes; a simulator may fail under any player
NO_TEST = "these episodes were no test"
UNFINISHED = "the time ended within an episode that was far longer than the others"
CUT = "episodes were cut before their end"
TOO_FEW = "too few episodes were played"
NO_CONTROL = "the time did not allow the control experiment"
CHANGED = "the episodes have changed the controller, and no time was left to give each its own process"
PART_OF_LIST = "the time allowed only a part of the scenarios"
LACKS_OF_TIME = (PART_OF_LIST, UNFINISHED, CUT, TOO_FEW, NO_CONTROL, CHANGED)


@dataclass(frozen=True)
class Checks:
    """What is known of the way in which all players have played.

    Attributes:
        staging: that of the control experiment; None if there was none.
        horizon: the steps at which an episode may be cut: the user's time limit, or those of one that never ends.
        objection: why the control experiment has found no fair staging.
        is_unfinished: see `UNFINISHED`.
        listed: the scenarios of the user's list, all of which a claim needs; 0 without one.
    """

    staging: Staging | None = None
    horizon: int = 0
    objection: str = ""
    is_unfinished: bool = False
    listed: int = 0


@dataclass(frozen=True)
class Evidence:
    """The episodes of a policy, and those of another player.

    Attributes:
        is_weak: the other is random play or a constant action; `samples`: it is random play.
    """

    ours: Estimate
    theirs: Estimate
    name: str
    checks: Checks
    is_weak: bool = False
    samples: bool = False


def decide_comparison(evidence: Evidence) -> Comparison:
    """Compare two players. The outcome is withheld, with the reason, unless the evidence is that of a fair test."""
    staging = evidence.checks.staging
    order = "unseeded" if staging is None else staging.order
    difference = measure_difference(evidence.ours, evidence.theirs, order)
    outcome = _read_outcome(difference, evidence.is_weak)
    comparison = difference.to_comparison(evidence.name, evidence.theirs.failures.count)
    is_one_episode = evidence.ours.is_one_episode and (evidence.samples or evidence.theirs.is_one_episode)
    if is_one_episode and not evidence.samples:
        comparison = replace(comparison, episodes=1, low=None, high=None)
    if outcome == "not distinguishable":
        return comparison
    if reason := _find_objection(evidence, outcome, difference):
        return comparison.withhold(reason)
    is_separated = difference.separation != 0 and not is_one_episode
    if outcome == "better" and is_one_episode:
        is_shown = min(evidence.ours.played, evidence.theirs.played) >= count_decisive_episodes(staging)
        return replace(comparison.withhold(ONE_EPISODE), wins_only_episode=is_shown)
    return replace(comparison, outcome=outcome, is_separated=is_separated)


def count_decisive_episodes(staging: Staging | None) -> int:
    """Count the scenarios that show whether an environment has only one."""
    return MIN_EPISODES if staging is not None and staging.seeds_begin_alike else MIN_EQUAL_EPISODES


def is_decisive(comparison: Comparison, evidence: Evidence) -> bool:
    """Tell whether a test has had the time that it needs, whatever its outcome."""
    if comparison.is_won or comparison.outcome == "worse":
        return True
    reasons = {comparison.withheld, evidence.checks.objection}
    if evidence.checks.listed:
        return evidence.ours.played >= evidence.checks.listed and (reasons - {TOO_FEW}).isdisjoint(LACKS_OF_TIME)
    return reasons.isdisjoint(LACKS_OF_TIME) and evidence.ours.played >= count_decisive_episodes(
        evidence.checks.staging
    )


def _read_outcome(difference: Difference, is_weak: bool) -> Outcome:
    """A few diverged episodes make any interval wide, so the order of the returns may decide too."""
    interval = difference.interval
    if abs(interval.mean) <= ROUNDING * abs(difference.other_mean):
        return "not distinguishable"
    if interval.high < 0 or difference.separation < 0 or difference.sweep < 0:
        return "worse"
    if interval.low > 0:
        return "better"
    leads_everywhere = difference.separation > 0 or (is_weak and difference.sweep > 0)
    if leads_everywhere and difference.bears_catastrophe:
        return "better"
    return "not distinguishable"


def _find_objection(evidence: Evidence, outcome: Outcome, difference: Difference) -> str:
    checks = evidence.checks
    if checks.staging is None:
        return NO_TEST
    if checks.objection:
        return checks.objection
    if evidence.ours.played < checks.listed:
        return PART_OF_LIST
    winner, loser = evidence.ours, evidence.theirs
    winner_name = "the policy"
    if outcome == "worse":
        winner, loser = loser, winner
        winner_name = evidence.name
    if checks.is_unfinished and not evidence.is_weak:
        return UNFINISHED
    # An episode that has had nothing but costs until its cut would only have lost more.
    if _list_early_cuts(winner, checks.horizon) or any(total > 0 for total in _list_early_cuts(loser, checks.horizon)):
        return CUT
    if winner.failures.fraction - loser.failures.fraction > TOLERATED_FAILURES:
        return f"the environment fails more often under {winner_name}"
    if (evidence.ours.interval.mean - difference.other_mean) * difference.interval.mean <= 0:
        return "the mean returns are in the other order"
    if outcome == "better" and min(difference.episodes, len(winner.episodes)) < MIN_EPISODES:
        return TOO_FEW
    return ""


def _list_early_cuts(player: Estimate, horizon: int) -> list[float]:
    return [episode.total for episode in player.episodes if episode.cut and episode.length < horizon]
