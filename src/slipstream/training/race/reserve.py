"""The time that a budget keeps for its verdict."""

from __future__ import annotations

import math
from dataclasses import replace

from slipstream.config.machine import count_usable_cores
from slipstream.config.options import Residual
from slipstream.config.scenario_lists import count_listed_episodes
from slipstream.evaluation.layout import POLICY_EPISODES
from slipstream.evaluation.protocol.control import MAX_REPLAY_SECONDS, PROCESS_SECONDS, Control
from slipstream.evaluation.stress.after_win import STRESS_FRACTION, list_run_stresses
from slipstream.planning.time_limits import MIN_TOLERANCE_SECONDS, TIME_TOLERANCE
from slipstream.training.race.state import BudgetState
from slipstream.training.session.conclusion import TIME_FRACTION
from slipstream.training.session.first_control import measure_duration
from slipstream.verdict.statistics.claims import MIN_EPISODES, MIN_EQUAL_EPISODES

MIN_FRACTION, MAX_FRACTION, EPISODES = 0.03, 0.08, 1_000
AMPLE_SECONDS, AMPLE_FACTOR = 30.0, 5  # times the cost of its episodes
TEST_FRACTION = 0.16  # for the control experiment and the test against the user's own players together
MAX_TEST_FRACTION = 0.55  # for the fewest scenarios that can win it
COLD_FACTOR = 2  # by which the first episode of a process, that of the control experiment, may be slower
STRESS_SCENARIOS = 12  # under each stress
FEW_EPISODES = 12  # of a policy that has no such test
MAX_WHOLE_FRACTION = 0.4  # for its control experiment and one whole episode
REPLAYS = 3  # of that experiment: in the used environment, in the aged one, and as the test will run
MAX_FRACTION_OF_REST = 0.3  # where a budget is resumed near its end
SAFETY = 1.3  # times the measured time of an episode
START_SECONDS = 2.0  # for its workers to start and to stop
MIN_SECONDS = 1.0  # however late the training has ended


def reserve_verdict_seconds(state: BudgetState, policy_seconds: float = 0.0) -> float:
    """Return the time of the test and the stress test. `policy_seconds` are those of an episode, once measured."""
    return _reserve_episodes(state, policy_seconds) + reserve_stress_seconds(state)


def reserve_stress_seconds(state: BudgetState) -> float:
    """Return the time of a stress test; 0 if the run has none, or if a short one could not decide a single stress."""
    run = state.plan.run
    facts = state.plan.facts
    control = state.control
    if control is None or control.has_no_end or not can_hold_test(state):
        return 0.0
    is_loop = facts is not None and facts.actions == "gaussian" and facts.has_plain_actions and control.action_seconds
    stresses = len(list_run_stresses(run)) if run.robust or is_loop else 0
    duration = measure_duration(state.plan, control)
    if not run.robust:  # only the winner meets the controller
        duration = replace(duration, run=replace(run, residual=Residual()))
    listed = count_listed_episodes(run, state.objects, "test")
    least = listed or MIN_EQUAL_EPISODES
    rest = max(0.0, state.ledger.seconds - state.used_before)
    seconds = min(duration.estimate_seconds(stresses * (listed or STRESS_SCENARIOS)), STRESS_FRACTION * rest)
    if run.robust:  # no policy wins without it
        return max(seconds, min(SAFETY * duration.estimate_seconds(stresses * least), MAX_FRACTION_OF_REST * rest))
    return seconds if stresses and COLD_FACTOR * seconds >= duration.estimate_seconds(least) else 0.0


def _reserve_episodes(state: BudgetState, policy_seconds: float) -> float:
    """Return the time for many episodes if they are cheap, and for some whole ones in any case."""
    policy_seconds = policy_seconds or _estimate_policy_seconds(state)
    rest = max(0.0, state.ledger.seconds - state.used_before)
    usual = min(_reserve_many_episodes(state), MAX_FRACTION_OF_REST * rest)
    if state.control is not None:
        return _reserve_test(state, state.control, usual, rest, policy_seconds) if can_hold_test(state) else 0.0
    run = state.plan.run
    episode = SAFETY * policy_seconds
    if episode > MAX_WHOLE_FRACTION * rest:  # training would have nothing left
        return usual
    processes = run.worker_count if run.waits else state.plan.machine.cores
    few = min(MAX_FRACTION * rest, max(1.0, FEW_EPISODES / processes) * episode)
    if run.constraints:  # a few episodes cannot show that violations are rare
        few = max(few, min(TEST_FRACTION * rest, POLICY_EPISODES / processes * episode))
    if listed := count_listed_episodes(run, state.objects, "test"):  # its control experiment takes about two more
        opening = state.plan.facts.open_seconds if state.plan.facts else 0.0
        few = min(MAX_WHOLE_FRACTION * rest, (2 + math.ceil(listed / processes)) * episode + opening + START_SECONDS)
    whole = 2 * episode + REPLAYS * min(MAX_REPLAY_SECONDS, episode)
    if run.waits:  # many processes share a core, and each starts for the control experiment and for the test
        whole += 2 * processes * PROCESS_SECONDS / count_usable_cores()
    return max(usual, few, min(MAX_WHOLE_FRACTION * rest, whole))


def can_hold_test(state: BudgetState) -> bool:
    """Tell whether the budget has the time for a fair test against the user's own players."""
    control = state.control
    if control is None or control.has_no_end:  # parts of episodes are then played
        return True
    rest = state.ledger.seconds - state.used_before
    return measure_duration(state.plan, control).estimate_seconds(MIN_EPISODES) <= MAX_TEST_FRACTION * rest


def _reserve_test(state: BudgetState, control: Control, usual: float, rest: float, policy_seconds: float) -> float:
    if control.has_no_end:
        return max(usual, MAX_FRACTION * rest)
    duration = measure_duration(state.plan, control, policy_seconds)
    if listed := count_listed_episodes(state.plan.run, state.objects, "test"):
        return min(SAFETY * duration.estimate_seconds(listed) + MIN_SECONDS, MAX_TEST_FRACTION * rest)
    most = min(TEST_FRACTION * state.ledger.seconds, MAX_FRACTION_OF_REST * rest) - control.seconds
    wanted = min(max(usual, duration.estimate_seconds(POLICY_EPISODES)), most)
    least = min(duration.estimate_seconds(MIN_EPISODES), MAX_TEST_FRACTION * rest)
    return max(wanted, least)


def _estimate_policy_seconds(state: BudgetState) -> float:
    """A correction takes at least as long as its controller."""
    seconds = state.ledger.episode_steps * state.ledger.step_seconds
    return seconds if state.control is None else max(seconds, state.control.episode_seconds)


def _reserve_many_episodes(state: BudgetState) -> float:
    budget = state.ledger.seconds
    facts = state.plan.facts
    if state.plan.run.waits_or_is_expensive:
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
    stress = reserve_stress_seconds(state)
    left = budget - stress - state.now
    tolerance = max(MIN_TOLERANCE_SECONDS, TIME_TOLERANCE * budget) - START_SECONDS
    reserved = budget - stress - state.end_of_training
    most = max(TIME_FRACTION * budget, reserved + MIN_SECONDS)
    return min(most, max(max(0.0, left) + MIN_SECONDS, min(reserved, left + tolerance)))
