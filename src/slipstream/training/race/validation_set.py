"""Sizes the episodes on which the attempts of a heat are validated."""

from __future__ import annotations

from contextlib import suppress

import numpy as np

from slipstream.errors import SlipstreamError
from slipstream.evaluation.fresh_episodes import MAX_COPIES, MAX_EPISODE_STEPS, MAX_PROCESSES
from slipstream.evaluation.players import StoredPolicy
from slipstream.evaluation.validation import CHOICE_FRACTION, Validation, ValidationSet
from slipstream.training.race.pilot import Pilot
from slipstream.training.race.state import BudgetState

HEAT_FRACTION, MIN_SECONDS, MAX_SECONDS = 0.008, 0.4, 30.0  # of one validation
ENOUGH_EPISODES, MAX_EPISODES = 48, 512  # for the former a validation may take twice its time
CALL_SECONDS = 1e-4  # of a step of all copies, beyond their own cost
SLOWNESS = 3  # times the planned time, which a slower network or longer episodes may take
START_SECONDS = 2.0  # of the workers, which may import torch
MEASURING_FRACTION = 0.05  # of the budget, for finding the end of an episode
ENDLESS_EPISODES = 4


def measure_episode_steps(state: BudgetState, pilot: Pilot) -> int:
    """Return the length of a whole episode, by playing one if none has ended yet; 0 if that does not end either."""
    facts = state.plan.facts
    known = max(pilot.episode_steps, facts.length if facts else 0)
    if pilot.policy is None or (known and not state.plan.run.time_limit):
        return int(known)
    seconds = MEASURING_FRACTION * state.ledger.seconds
    steps = min(MAX_EPISODE_STEPS, int(seconds / (pilot.step_seconds + CALL_SECONDS)))
    one = ValidationSet(pilot.run.seed, 1, 1, 1, max(1, steps), seconds + START_SECONDS)
    player = StoredPolicy(pilot.run, state.objects, pilot.policy, deterministic=False)
    with suppress(SlipstreamError):  # the attempts report it
        episodes = Validation(pilot.run, state.objects, one, state.runner.stopping.is_set).play(player)
        return max((episode.length for episode in episodes if not episode.cut), default=0)
    return 0


def size_validation_set(state: BudgetState, heat_seconds: float) -> ValidationSet:
    """Choose as many whole episodes as a small part of a heat allows. A later heat adds to those of the last."""
    run = state.plan.run
    ledger = state.ledger
    seconds = float(np.clip(HEAT_FRACTION * heat_seconds, MIN_SECONDS, MAX_SECONDS))
    processes = min(run.worker_count, MAX_PROCESSES) if run.waits else 1
    length = ledger.episode_steps
    for_enough = (1 + CHOICE_FRACTION) * ENOUGH_EPISODES * length * ledger.step_seconds / processes
    seconds = float(np.clip(for_enough, seconds, 2 * seconds))
    wanted_copies = seconds / ledger.step_seconds / length / 2 if length else ENDLESS_EPISODES / processes
    copies = int(np.clip(wanted_copies, 1, min(run.copies, MAX_COPIES)))
    if ledger.validation is not None:  # the layout decides the seeds
        processes = ledger.validation.processes
        copies = ledger.validation.copies
    step_seconds = (1 + CHOICE_FRACTION) * (copies * ledger.step_seconds + CALL_SECONDS)
    steps = int(seconds / step_seconds)
    rounds = int(np.clip(steps / length, 1, MAX_EPISODES / copies / processes)) if length else 1
    max_steps = max(1, min(MAX_EPISODE_STEPS, max(2 * length, 2 * steps) if length else steps))
    limit = SLOWNESS * max(seconds, 2 * length * step_seconds) + START_SECONDS
    return ValidationSet(run.seed, max(1, rounds) * copies * processes, processes, copies, max_steps, limit)
