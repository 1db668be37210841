"""The answer of a verdict in one word, with its reason. It only sums up what the fair test has decided."""

from __future__ import annotations

from typing import Literal, NamedTuple

from slipstream.evaluation.comparison import ONE_EPISODE
from slipstream.evaluation.protocol.claims import TOLERATED_FAILURES
from slipstream.evaluation.verdict import Verdict
from slipstream.watch.digits import format_figure


class Outcome(NamedTuple):
    """It is said of the learned policy, also where the controller is delivered."""

    word: Literal["won", "lost", "undecided"]
    reason: str

    def __str__(self) -> str:
        return f"{self.word.capitalize()}: {self.reason}."


def decide_outcome(verdict: Verdict) -> Outcome:
    """Only the user's own player or target can be won against, as random play is easy to beat."""
    if not verdict.fresh:
        return Outcome("undecided", "the policy was not tested")
    policy = "the learned policy" if verdict.delivers_base else "the policy"
    if violated := [name for name, result in verdict.metrics.items() if result.feasible is False]:
        return Outcome("lost", f"{policy} violates the limit of {' and '.join(violated)}")
    excused = verdict.infeasible_players
    if lost := [each.name for each in verdict.comparisons if each.outcome == "worse" and each.name not in excused]:
        return Outcome("lost", f"{policy} is worse than {lost[0]}")
    if verdict.feasible is False:
        return Outcome("undecided", f"{policy} is not shown to meet the limits")
    if verdict.failures is not None and verdict.failures.fraction > TOLERATED_FAILURES:
        return Outcome("undecided", "the environment fails in some of the policy's episodes")
    if names := list_own_players(verdict):
        return _compare_with_own_players(verdict, names, policy)
    if verdict.target is not None:
        return _compare_with_target(verdict, verdict.target)
    return Outcome("undecided", "the run was given no controller to compare the policy with")


def list_own_players(verdict: Verdict) -> list[str]:
    """Name the user's players. The verdict of an earlier version has them only among its comparisons."""
    compared = [each.name for each in verdict.comparisons if each.name.startswith(("the controller ", "the policy "))]
    return list(verdict.rules) or compared


def _compare_with_own_players(verdict: Verdict, names: list[str], policy: str) -> Outcome:
    compared = {each.name: each for each in verdict.comparisons}
    beaten = [name for name in names if name in compared and compared[name].outcome == "better"]
    for name in names:
        is_settled = name in beaten or name in verdict.infeasible_players
        if not is_settled and name in compared and compared[name].withheld == ONE_EPISODE:
            return Outcome("undecided", f"{policy} is above {name}, but the environment has only one episode")
        if not is_settled or (name == verdict.base and verdict.delivers_base):
            return Outcome("undecided", f"{policy} is not shown to beat {name}")
    if beaten:
        return Outcome("won", f"the policy beats {' and '.join(beaten)}")
    is_behind = names[0] in compared and compared[names[0]].outcome == "worse"
    caveat = "; but the policy has the lower return" if is_behind else ""
    return Outcome("won", f"the policy meets the limits, and {names[0]} violates one{caveat}")


def _compare_with_target(verdict: Verdict, target: float) -> Outcome:
    named = f"its target of {format_figure(target)}"
    if verdict.low is not None and verdict.low >= target:
        return Outcome("won", f"the policy has reached {named}")
    if verdict.high is not None and verdict.high < target:
        return Outcome("lost", f"the policy is below {named}")
    return Outcome("undecided", f"the policy is not shown to reach {named}")
