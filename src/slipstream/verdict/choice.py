"""Chooses what a run delivers: one of its own players, the controller of `base`, or an earlier winner over that."""

from __future__ import annotations

from dataclasses import replace
from typing import NamedTuple

import numpy as np

from slipstream.verdict.assessment import Assessment
from slipstream.verdict.decision import Delivery, Findings, Proof
from slipstream.verdict.record import BASE, CLONE, FINAL, PEAK, PROOF, SAMPLED, TUNED, PlayerId, TestRecord
from slipstream.verdict.statistics.estimate import Estimate, fails_more_often
from slipstream.verdict.statistics.feasibility import list_violations, measure_violation

FEW_EPISODES = 8
MIN_SAMPLING_GAIN = 0.05  # of the larger return, for a policy to give up its deterministic actions
MIN_SAMPLING_EFFECT = 0.1  # or of the standard deviation of its returns
DELIVERIES = {
    FINAL: Delivery("final"),
    SAMPLED: Delivery("final", samples=True),
    CLONE: Delivery("clone"),
    PEAK: Delivery("peak"),
    PROOF: Delivery("proof"),
    TUNED: Delivery("tuned"),
}


def choose_policy(assessment: Assessment) -> PlayerId:
    """Choose among deterministic or sampled actions, the peak and the clone: by return, and a feasible one first."""
    record = assessment.record
    estimates = assessment.estimates
    if record.chosen is not None:
        return record.chosen
    if FINAL not in estimates:
        return CLONE if CLONE in estimates or _was_clone_better(assessment) else FINAL
    chosen = _choose_by_return(assessment)
    controller = next((estimates[each].episodes for each in record.opponents if each in estimates), [])
    for player in (chosen, FINAL, PEAK, CLONE, SAMPLED):
        if player in estimates and not measure_violation(record.yardstick, estimates[player].episodes, controller):
            return player
    return chosen


def _choose_by_return(assessment: Assessment) -> PlayerId:
    estimates = assessment.estimates
    chosen = SAMPLED if SAMPLED in estimates and _is_sampling_better(assessment) else FINAL
    if PEAK in estimates and assessment.rank_policies(estimates[chosen], estimates[PEAK]).outcome == "worse":
        chosen = PEAK
    return CLONE if CLONE in estimates and _is_clone_better(assessment, estimates[chosen]) else chosen


def _is_sampling_better(assessment: Assessment) -> bool:
    deterministic = assessment.estimates[FINAL]
    sampled = assessment.estimates[SAMPLED]
    are_all_cut = all(episode.cut for side in (deterministic, sampled) for episode in side.episodes)
    if are_all_cut and not assessment.record.checks.is_declared:  # they say nothing about whole episodes
        return False
    comparison = assessment.rank_policies(deterministic, sampled)
    least_gain = MIN_SAMPLING_GAIN * max(abs(comparison.mean), abs(comparison.mean + comparison.difference))
    if deviation := float(np.std(deterministic.returns)):  # returns may have a large fixed part
        least_gain = min(least_gain, MIN_SAMPLING_EFFECT * deviation)
    return comparison.outcome == "worse" and -comparison.difference > least_gain


def _is_clone_better(assessment: Assessment, trained: Estimate) -> bool:
    """If few fresh episodes decide, those of training and cloning must agree."""
    clone = assessment.estimates[CLONE]
    if fails_more_often(trained.failures, clone.failures):
        return True
    fresh = assessment.rank_policies(trained, clone)
    if fresh.difference >= 0 or fails_more_often(clone.failures, trained.failures):
        return False
    of_training = assessment.record.training.returns[-FEW_EPISODES:]
    of_clone = assessment.record.plays[CLONE].untested_returns
    if fresh.episodes < FEW_EPISODES and fresh.outcome != "worse" and of_training and of_clone:
        return bool(np.mean(of_training) < np.mean(of_clone))
    return True


def _was_clone_better(assessment: Assessment) -> bool:
    """Without a test, the episodes of cloning and of training decide."""
    if CLONE not in assessment.record.plays:
        return False
    trained = assessment.estimate_untested(FINAL)
    clone = assessment.estimate_untested(CLONE)
    return trained is not None and clone is not None and assessment.rank_policies(trained, clone).outcome == "worse"


class Settlement(NamedTuple):
    """The findings that a verdict shows, and the run's proof afterwards; see `Decision`."""

    findings: Findings
    proof: Proof | None
    rests_on_proof: bool = False


def holds_for(proof: Proof, record: TestRecord) -> bool:
    """Tell whether a proof is a win, and of the simulator, the controllers and the data of a test."""
    is_valid = proof.findings.beats_base and not proof.is_suspended
    return is_valid and proof.conditions.are_repeated_by(record.conditions)


def settle_proof(record: TestRecord, newer: Findings, proof: Proof | None, retest: Findings | None) -> Settlement:
    """`retest` has the findings of the proven weights in this test; it is `newer` if they are still the newest."""
    if proof is None or retest is None or _is_newer_better(record, newer, proof, retest):
        won = Proof(record.weights, record.plays[newer.player].steps, record.conditions, newer)
        return Settlement(newer, won if newer.beats_base else None)
    if retest.beats_base:
        return Settlement(retest, Proof(proof.weights, proof.steps, record.conditions, retest))
    if _outweighs(retest, proof, record):
        return Settlement(retest, None)
    if holds_for(proof, record) and not retest.has_failures:
        return Settlement(proof.findings, proof, rests_on_proof=True)
    shown = retest if retest.played else newer
    has_errors = retest.has_failures or any(record.plays[each].error for each in (BASE, retest.player))
    shown = replace(shown, is_incomplete=shown.is_incomplete or not has_errors)
    return Settlement(shown, replace(proof, is_suspended=True))


def _is_newer_better(record: TestRecord, newer: Findings, proof: Proof, retest: Findings) -> bool:
    """The newer policy must win its own test, with no smaller lead. A proof that has not played keeps its lead."""
    if not newer.beats_base:
        return False
    is_missing = not (retest.played or retest.has_failures)
    proven = proof.findings if is_missing and holds_for(proof, record) else retest
    return not proven.beats_base or newer.comparisons[BASE].difference >= proven.comparisons[BASE].difference


def _outweighs(retest: Findings, proof: Proof, record: TestRecord) -> bool:
    """Tell whether the proven weights have lost, or have not won a complete test that is as large as their own."""
    if retest.defeats or list_violations(retest.metrics) or retest.lost_stresses:
        return True
    is_complete = {BASE, *retest.opponents} <= retest.comparisons.keys() and not retest.is_incomplete
    return is_complete and retest.played >= (record.checks.listed or proof.findings.played)
