"""Keeps each loss under a stress for as long as the policy, its opponent and the simulator stay the same."""

from __future__ import annotations

from collections.abc import Iterable, Sequence
from dataclasses import replace

from slipstream.verdict.decision import HELD, Decision, Findings, KnownLoss, StressResult
from slipstream.verdict.record import PROOF, Conditions, PlayerId
from slipstream.verdict.staging import Order


def list_losses(findings: Findings, weights: str, conditions: Conditions) -> list[KnownLoss]:
    """List the losses and the violations under stress among some findings."""
    return [
        KnownLoss(weights, findings.player, opponent, replace(conditions, policy_returns={}), result)
        for opponent, results in findings.stresses_by_opponent.items()
        for result in results
        if result.is_loss
    ]


def list_earlier_losses(earlier: Decision, conditions: Conditions) -> list[KnownLoss]:
    """List those of a decision that hold under some conditions."""
    losses = list(earlier.losses)
    if (proof := earlier.proof) is not None:
        losses += list_losses(proof.findings, proof.weights, proof.conditions)
    return drop_duplicates(each for each in losses if each.conditions.agree_with(conditions))


def drop_duplicates(losses: Iterable[KnownLoss]) -> list[KnownLoss]:
    """Keep the gravest loss of each policy to each opponent under each stress, and of those the best measured."""
    kept: dict[object, KnownLoss] = {}
    for each in sorted(losses, key=lambda each: (each.result.outcome != "lost", -each.result.episodes)):
        kept.setdefault((each.weights, each.player, each.opponent, each.result.stress), each)
    return list(kept.values())


def select_losses(losses: Iterable[KnownLoss], weights: str, player: PlayerId) -> list[KnownLoss]:
    """Select those of one policy. The same weights may act deterministically or sample, but a proof is one policy."""
    return [
        each for each in losses if each.weights == weights and (PROOF in (player, each.player) or each.player == player)
    ]


def keep_loss(now: StressResult, known: StressResult, order: Order) -> StressResult:
    """Return the result that stands. Only the same episodes, or more, can disprove a loss, so they must repeat."""
    if now.outcome in HELD and now.episodes >= known.episodes and order != "unseeded":
        return now
    is_lost_again = now.outcome == "lost" or known.outcome != "lost"
    if now.is_loss and is_lost_again:
        return replace(now, violations=now.violations or known.violations)
    return replace(known, violations=now.violations or known.violations, is_earlier=True)


def add_losses(findings: Findings, losses: Sequence[KnownLoss], order: Order) -> Findings:
    """Put a policy's known losses into its findings."""
    for loss in losses:
        stress = loss.result.stress
        results = {each.stress: each for each in findings.stresses_by_opponent.get(loss.opponent, ())}
        results[stress] = keep_loss(results.get(stress, StressResult(stress)), loss.result, order)
        if loss.opponent in (None, *findings.opponents[:1]):
            findings = replace(findings, stresses=tuple(results.values()))
        else:
            assert loss.opponent is not None
            further = findings.further_stresses | {loss.opponent: tuple(results.values())}
            findings = replace(findings, further_stresses=further)
    return findings
