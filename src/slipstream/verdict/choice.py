"""Chooses among a run's own players: deterministic or sampled actions, the peak of training, and the clone."""

from __future__ import annotations

import numpy as np

from slipstream.verdict.assessment import Assessment
from slipstream.verdict.decision import Delivery
from slipstream.verdict.record import CLONE, FINAL, PEAK, PROOF, SAMPLED, TUNED, PlayerId
from slipstream.verdict.statistics.estimate import Estimate, fails_more_often
from slipstream.verdict.statistics.feasibility import measure_violation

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
    """Choose the one with the best return, and a feasible one first."""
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
