"""Words how the policy of a verdict has fared against the other players."""

from __future__ import annotations

from collections.abc import Sequence

from slipstream.digits import format_figure
from slipstream.verdict.fields import VerdictFields
from slipstream.verdict.rows import join_sentences
from slipstream.verdict.statistics.comparison import ONE_EPISODE, Comparison
from slipstream.verdict.statistics.estimate import describe_interval
from slipstream.verdict.text.returns import name_learned_policy

HOW_TO_ADD_A_RULE = "`--against FILE.py:NAME` (against=) compares it with your own controller"


def get_base_comparison(verdict: VerdictFields) -> Comparison:
    """Return the comparison with the controller of `base`."""
    return next(other for other in verdict.comparisons if other.name == verdict.base)


def summarize_comparisons(verdict: VerdictFields) -> str:
    """Name the user's own players, and the baselines only if there is none or the policy has not beaten them."""
    if not verdict.delivers_base:
        shown = [other for other in verdict.comparisons if other.name in verdict.rules or other.outcome != "better"]
        return ". ".join(_list_relations(verdict, shown or verdict.comparisons, ""))
    if verdict.learned_mean is None:
        return ""
    has_two_rivals = verdict.tuning is not None and verdict.tuning.network is not None
    rivals = "both it and the tuned controller" if has_two_rivals else "it"
    text = f"{name_learned_policy(verdict)} ({format_figure(verdict.learned_mean)}) has not beaten {rivals}"
    if verdict.robust:
        text += " robustly"
    if verdict.feasible is False:
        text += " within the limits"
    other = get_base_comparison(verdict)
    if other.withheld:
        text += f", as {other.withheld}"
    elif not verdict.is_one_episode and (interval := describe_interval(other.low, other.high)):
        text += f"; its lead over the controller is {format_figure(other.difference)} ({interval})"
    return text


def describe_doubted_lead(verdict: VerdictFields) -> str:
    """Name the catastrophe of a learned policy whose lead over the delivered controller is not significant."""
    if verdict.learned_catastrophe is None:
        return ""
    other = get_base_comparison(verdict)
    if other.difference <= 0 or other.outcome == "better" or other.withheld:
        return ""
    lowest = format_figure(verdict.learned_catastrophe)
    return (
        f"An episode of training or evaluation has returned {lowest}, and the test allows for such rare returns "
        "unless the controller shares them."
    )


def describe_defeat(verdict: VerdictFields) -> str:
    """Name the first of the user's players to which the policy has lost."""
    lost = [other for other in verdict.comparisons if other.name in verdict.rules and other.outcome == "worse"]
    if not lost or (verdict.feasible and lost[0].name in verdict.infeasible_players):
        return ""
    how = ": every episode is worse than all of that player's" if lost[0].is_separated else ""
    return f"The policy loses to {lost[0].name}{how}."


def _describe_player(other: Comparison, verdict: VerdictFields) -> str:
    failures = f"; {other.failures} of its episodes failed" if other.failures else ""
    limits = "; infeasible" if other.name in verdict.infeasible_players else ""
    if other.name in verdict.unproven_players:
        limits = "; not shown to be feasible"
    when = " in an earlier test" if other.is_earlier else ""
    return f"{other.name} ({format_figure(other.mean)}{when}{failures}{limits})"


def describe_comparisons(verdict: VerdictFields, subject: str = "That") -> str:
    """Give the outcome against each player."""
    return " ".join(f"{sentence}." for sentence in _list_relations(verdict, verdict.comparisons, f"{subject} is "))


def _list_relations(verdict: VerdictFields, comparisons: Sequence[Comparison], opening: str) -> list[str]:
    """List sentences without their full stops. That of the decided comparisons begins with `opening`."""
    by_relation: dict[str, list[str]] = {}
    by_reason: dict[str, list[str]] = {}
    for other in sorted(comparisons, key=lambda other: other.outcome, reverse=True):
        if other.withheld:
            by_reason.setdefault(other.withheld, []).append(_describe_player(other, verdict))
        else:
            by_relation.setdefault(other.relation, []).append(_describe_player(other, verdict))
    sentences = []
    if by_relation:
        clauses = [f"{relation} {' and '.join(names)}" for relation, names in by_relation.items()]
        sentences.append(opening + ", and ".join(clauses))
    for reason, names in by_reason.items():
        if reason == ONE_EPISODE:
            sentences.append(f"In this one episode that is above {' and '.join(names)}")
        else:
            sentences.append(f"The comparison with {' and '.join(names)} is not decided, as {reason}")
    return sentences


def describe_missing_players(verdict: VerdictFields) -> str:
    """Name the players that were not measured, or not given."""
    sentences = []
    if verdict.unmeasured:
        sentences.append(f"Not measured: {', '.join(verdict.unmeasured)}.")
    if verdict.lacks_rule and verdict.comparisons and not verdict.matches:
        sentences.append(f"Such baselines are weak; {HOW_TO_ADD_A_RULE}.")
    elif verdict.lacks_rule:
        sentences.append(f"{HOW_TO_ADD_A_RULE}.")
    return join_sentences(*sentences)


def describe_infeasibility(verdict: VerdictFields) -> str:
    """Say who violates a limit."""
    shown = (verdict.base,) if verdict.delivers_base else verdict.rules
    rules = " and ".join(name for name in shown if name in verdict.infeasible_players)
    if verdict.feasible:
        return f"The policy is feasible, whereas {rules} violates a limit." if rules else ""
    if verdict.feasible is None:
        return ""
    unmet = [
        f"the limit of {name} is {each.status}"
        for name, each in verdict.metrics.items()
        if each.limit and not each.feasible
    ]
    text = f"No feasible policy was found: {', and '.join(unmet) or 'the limits were not tested'}."
    return f"{text} {rules[0].upper()}{rules[1:]} violates a limit." if rules else text


def describe_lost_proof(verdict: VerdictFields) -> str:
    """Say what has become of an earlier winner, where the controller is delivered."""
    if not verdict.proven_steps:
        return ""
    policy = f"The policy of step {verdict.proven_steps:,}"
    if verdict.is_suspended:
        return f"{policy} won before the simulator, a controller, the data or a limit changed, and must win again."
    return f"{policy} has lost its proof in this test."
