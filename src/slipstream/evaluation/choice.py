"""Chooses among a run's own players: deterministic or sampled actions, the peak of training, the clone, the proof."""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from dataclasses import replace

import numpy as np

from slipstream.evaluation.comparison import Comparison
from slipstream.evaluation.episodes import PlayedEpisode, list_completed
from slipstream.evaluation.estimate import Estimate, estimate_player, fails_more_often
from slipstream.evaluation.feasibility import measure_violation
from slipstream.evaluation.finished_run import FinishedRun
from slipstream.evaluation.fresh_episodes import (
    CLONE,
    DETERMINISTIC,
    PEAK,
    PROVEN,
    SAMPLED,
    FreshEpisodes,
    VerdictLimits,
    list_own_players,
)
from slipstream.evaluation.protocol.claims import Checks, Evidence, decide_comparison
from slipstream.evaluation.protocol.staging import Staging
from slipstream.evaluation.repeats import drop_repeats
from slipstream.store import checkpoint

FEW_EPISODES = 8
VALIDATION_FRACTION = 0.3  # of the time of a verdict, which it adds to that
MIN_SAMPLING_GAIN = 0.05  # of the larger return, for a policy to give up its deterministic actions
MIN_SAMPLING_EFFECT = 0.1  # or of the standard deviation of its returns
Episodes = Mapping[str, Sequence[PlayedEpisode]]


def estimate_players(finished: FinishedRun, played: Episodes, staging: Staging) -> dict[str, Estimate]:
    """Estimate each player that has a return. The catastrophes of training speak only against the run's policies."""
    own = (DETERMINISTIC, SAMPLED, CLONE, PEAK, *finished.kept_policies)
    earlier = dict.fromkeys(own, finished.earlier_returns)
    earlier[finished.init_name] = [finished.cloning_returns.get("controller", [])]
    if finished.proof is not None:
        earlier[PROVEN] = [checkpoint.unpack_returns(finished.proof.state)]
    counted = _drop_later_cycles(played) if staging.order == "in order" else played
    return {
        name: replace(estimate_player(episodes, earlier.get(name, ())), played=len(played[name]))
        for name, episodes in counted.items()
        if list_completed(episodes)
    }


def _drop_later_cycles(played: Episodes) -> Episodes:
    """Keep one cycle through the environment's data, also of players whose sampled actions hide that it repeats."""
    deterministic = played[DETERMINISTIC]
    cycle = len(drop_repeats(deterministic))
    if cycle == len(deterministic):
        return played
    return {name: episodes[:cycle] for name, episodes in played.items()}


def choose_policy(finished: FinishedRun, estimates: Mapping[str, Estimate], staging: Staging) -> str:
    """Choose among deterministic actions, sampled actions, the peak of training and the clone; feasible ones first."""
    if DETERMINISTIC not in estimates:
        return CLONE
    chosen = _choose_by_return(finished, estimates, staging)
    if not finished.run.constraints:
        return chosen
    controller = next((estimates[name].episodes for name in finished.rules if name in estimates), [])
    names = [name for name in (chosen, DETERMINISTIC, PEAK, CLONE, SAMPLED) if name in estimates]
    return next(
        (name for name in names if not measure_violation(finished.run, estimates[name].episodes, controller)), chosen
    )


def choose_on_validation(finished: FinishedRun, limits: VerdictLimits) -> tuple[str, Comparison | None]:
    """Choose without the test scenarios, and find a better checkpoint; raises SlipstreamError if the play fails."""
    own = list_own_players(finished)
    if earlier := checkpoint.read_verdict(finished.loaded):  # of a race's validation, or of an earlier test
        chosen = {CLONE: earlier["delivers_clone"], PEAK: earlier["peak_steps"], SAMPLED: not earlier["deterministic"]}
        return next((name for name in own if chosen.get(name)), DETERMINISTIC), None
    if len(own) == 1 and not finished.kept_policies:
        return DETERMINISTIC, None
    validation = FreshEpisodes(
        finished, replace(limits, split="validation", seconds=VALIDATION_FRACTION * limits.seconds)
    )
    if validation.has_time:
        validation.play_first_rounds()
    if not list_completed(validation.played.episodes.get(DETERMINISTIC, [])):
        return DETERMINISTIC, None
    staging = validation.control.staging
    estimates = estimate_players(finished, validation.played.episodes, staging)
    name = choose_policy(finished, estimates, staging)
    return name, find_better_checkpoint(finished, estimates, estimates[name], staging)


def find_better_checkpoint(
    finished: FinishedRun, estimates: Mapping[str, Estimate], own: Estimate, staging: Staging
) -> Comparison | None:
    """Find the best of the run's other checkpoints that beats its policy within the constraints."""
    compared = [
        replace(rank_policies(own, estimates[name], staging), name=name)
        for name in finished.kept_policies
        if name in estimates and not measure_violation(finished.run, estimates[name].episodes)
    ]
    return max((other for other in compared if other.outcome == "worse"), key=lambda other: other.mean, default=None)


def _choose_by_return(finished: FinishedRun, estimates: Mapping[str, Estimate], staging: Staging) -> str:
    chosen = DETERMINISTIC
    if SAMPLED in estimates and not _is_cut_short(estimates[DETERMINISTIC], estimates[SAMPLED]):
        comparison = rank_policies(estimates[DETERMINISTIC], estimates[SAMPLED], staging)
        scale = max(abs(comparison.mean), abs(comparison.mean + comparison.difference))
        least_gain = MIN_SAMPLING_GAIN * scale
        if deviation := float(np.std(estimates[DETERMINISTIC].returns)):  # returns may have a large fixed part
            least_gain = min(least_gain, MIN_SAMPLING_EFFECT * deviation)
        if comparison.outcome == "worse" and -comparison.difference > least_gain:
            chosen = SAMPLED
    if PEAK in estimates and rank_policies(estimates[chosen], estimates[PEAK], staging).outcome == "worse":
        chosen = PEAK
    if CLONE in estimates and _is_clone_better(finished, estimates[chosen], estimates[CLONE], staging):
        return CLONE
    return chosen


def rank_policies(first: Estimate, second: Estimate, staging: Staging) -> Comparison:
    """Compare two policies of a run, which share the catastrophes of its training. Parts of episodes may rank them."""
    first, second = (estimate_player(side.episodes) for side in (first, second))
    return decide_comparison(Evidence(first, second, "", Checks(staging)))


def _is_cut_short(deterministic: Estimate, sampled: Estimate) -> bool:
    """Tell whether the step limit has ended every episode of both, which then say nothing about whole ones."""
    return all(episode.cut for side in (deterministic, sampled) for episode in side.episodes)


def _is_clone_better(finished: FinishedRun, trained: Estimate, clone: Estimate, staging: Staging) -> bool:
    """Tell whether the clone is better. If few fresh episodes decide, those of training and cloning must agree."""
    if fails_more_often(trained.failures, clone.failures):
        return True
    fresh = rank_policies(trained, clone, staging)
    if fresh.difference >= 0 or fails_more_often(clone.failures, trained.failures):
        return False
    of_training = finished.state["returns"][-FEW_EPISODES:]
    of_clone = finished.cloning_returns.get("clone")
    if fresh.episodes < FEW_EPISODES and fresh.outcome != "worse" and of_training and of_clone:
        return bool(np.mean(of_training) < np.mean(of_clone))
    return True
