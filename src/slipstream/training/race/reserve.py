"""The time that a budget keeps for its verdict."""

from __future__ import annotations

from slipstream.config.time_limits import MIN_TOLERANCE_SECONDS, TIME_TOLERANCE
from slipstream.training.race.state import BudgetState
from slipstream.training.session.conclusion import TIME_FRACTION

MIN_FRACTION, MAX_FRACTION, EPISODES = 0.03, 0.08, 1_000
AMPLE_SECONDS, AMPLE_FACTOR = 30.0, 5  # times the cost of its episodes
PAIRED_EPISODES, MAX_PAIRED_FRACTION = 12, 0.15  # of each player in a comparison with a rule
MAX_WHOLE_FRACTION = 0.4  # for one whole episode of the policy
MAX_FRACTION_OF_REST = 0.3  # where a budget is resumed near its end
SAFETY = 1.3  # times the measured time of an episode
START_SECONDS = 2.0  # for its workers to start and to stop
MIN_SECONDS = 1.0  # however late the training has ended


def reserve_verdict_seconds(state: BudgetState) -> float:
    """Return the time for many episodes if they are cheap, and for some whole ones in any case."""
    budget = state.ledger.seconds
    rest = max(0.0, budget - state.used_before)
    usual = min(_reserve_many_episodes(state), MAX_FRACTION_OF_REST * rest)
    run = state.plan.run
    episode = SAFETY * state.ledger.episode_steps * state.ledger.step_seconds
    if episode > MAX_WHOLE_FRACTION * rest:  # training would have nothing left
        return usual
    players = 1 + bool(run.against) + bool(run.teacher or run.base)
    processes = run.worker_count if run.waits else min(state.plan.machine.cores, PAIRED_EPISODES)
    paired = players * max(1.0, PAIRED_EPISODES / processes) * episode
    most = MAX_FRACTION if players == 1 else MAX_PAIRED_FRACTION
    whole = min(MAX_WHOLE_FRACTION * rest, players * episode)
    return max(usual, min(most * rest, paired), whole)


def _reserve_many_episodes(state: BudgetState) -> float:
    budget = state.ledger.seconds
    facts = state.plan.facts
    if state.plan.run.has_slow_steps:
        return MAX_FRACTION * budget
    if facts is None:
        return MIN_FRACTION * budget
    needed = EPISODES * facts.episode_seconds
    least = MIN_FRACTION * budget
    if facts.length:
        least = min(least, AMPLE_SECONDS + AMPLE_FACTOR * needed)
    return min(MAX_FRACTION * budget, max(needed, least))


def allot_verdict_seconds(state: BudgetState) -> float:
    """Training that has ended late takes its delay from the budget's tolerance, and not from the verdict."""
    budget = state.ledger.seconds
    left = budget - state.now
    tolerance = max(MIN_TOLERANCE_SECONDS, TIME_TOLERANCE * budget) - START_SECONDS
    reserved = budget - state.end_of_training
    most = max(TIME_FRACTION * budget, reserved + MIN_SECONDS)
    return min(most, max(max(0.0, left) + MIN_SECONDS, min(reserved, left + tolerance)))
