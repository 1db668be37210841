"""Verdicts, the records of their tests, and margins.

Up to 0.8 a verdict was only figures and sentences. Its decision is recovered by the rules of `verdict/`, which are
imported only then.
"""

from __future__ import annotations

import re
from dataclasses import replace

from slipstream.migrations import Json, Stored


def lift_verdict(stored: Stored) -> None:
    """Lift verdict.json, or the verdict in a summary or a proof."""
    verdict = stored.values
    rename_outcomes(verdict)
    _add_policy_interval(verdict)
    if "outcome" not in verdict:
        _add_decision(verdict)


def lift_margins(stored: Stored) -> None:
    """Lift the result of `slipstream stress`."""
    rename_outcomes(stored.values)


def lift_record(stored: Stored) -> None:
    """Lift test-record.json. A decision of 0.9 has its losses under stress only in its findings."""
    from slipstream.verdict.decision import Decision
    from slipstream.verdict.known_losses import drop_duplicates, list_losses
    from slipstream.verdict.stored_form import decode, encode

    rename_outcomes(stored.values)
    decision = decode(Decision, stored.values["decision"])
    losses = [*decision.losses, *list_losses(decision.findings, decision.weights, decision.conditions)]
    stored.values["decision"]["losses"] = encode(drop_duplicates(losses))


def rename_outcomes(value: object) -> None:
    """A stress that is `not tested` had `no effect` in 0.9."""
    if isinstance(value, dict):
        if value.get("outcome") == "no effect":
            value["outcome"] = "not tested"
        value = list(value.values())
    if isinstance(value, list):
        for each in value:
            rename_outcomes(each)


def _add_policy_interval(verdict: Json) -> None:
    """Up to 0.6, the interval was a margin around the mean."""
    mean = verdict.get("mean")
    margin = verdict.get("margin")
    if "low" not in verdict and verdict.get("learned_mean") is None and mean is not None and margin is not None:
        verdict["intervals"] = {"policy": [mean, mean - margin, mean + margin]}


def _add_decision(values: Json) -> None:
    from slipstream.verdict.decision import decide_outcome
    from slipstream.verdict.recovery import recover_findings
    from slipstream.verdict.result import Verdict
    from slipstream.verdict.stored_form import decode
    from slipstream.verdict.wording import describe_outcome

    verdict = decode(Verdict, values)
    compared = [each.name for each in verdict.comparisons if each.name.startswith(("the controller ", "the policy "))]
    verdict = replace(verdict, rules=verdict.rules or tuple(compared))
    findings = recover_findings(verdict)
    outcome = decide_outcome(findings)
    values["rules"] = list(verdict.rules)
    values["outcome"] = outcome.word
    values["outcome_reason"] = describe_outcome(outcome, findings, verdict.target)
    values["delivery"] = _name_delivery(verdict.delivers_base, values)
    values["next_step"] = _choose_next_step(verdict.advice, bool(verdict.better_checkpoint))


def _name_delivery(delivers_base: bool, verdict: Json) -> str:
    if delivers_base:
        return "controller"
    if verdict.get("proven_steps"):
        return "proof"
    if verdict.get("delivers_clone"):
        return "clone"
    return "peak" if verdict.get("peak_steps") else "final"


def _choose_next_step(advice: str, has_better_checkpoint: bool) -> str:
    """Choose one part of the advice: the export, if that is advised. A part that only gives a reason keeps the next."""
    steps = re.split(r"; (?=`)", advice.removesuffix("."))
    if export := next((step for step in steps if re.match(r"`(slipstream |ss\.)export", step)), ""):
        return export
    return "; ".join(steps) if has_better_checkpoint else steps[0]
