"""The stress test that follows a win: a short one that only informs, or that of `robust`, on which the win depends."""

from __future__ import annotations

from collections.abc import Mapping
from contextlib import suppress
from dataclasses import replace

from slipstream.config.facts import Facts
from slipstream.config.run import Run
from slipstream.envs.plant_scales import count_actuators, list_measured_paths
from slipstream.errors import SlipstreamError
from slipstream.evaluation.finished_run import FinishedRun
from slipstream.evaluation.fresh_episodes import FreshEpisodes
from slipstream.evaluation.protocol.control import Control
from slipstream.evaluation.stress.play import StressedTest
from slipstream.planning.allotment import count_stresses
from slipstream.planning.costs import Phase
from slipstream.policies.policy import exists_once
from slipstream.system.clock import read_clock
from slipstream.verdict.assessment import Assessment, count_least_scenarios
from slipstream.verdict.decide import decide_outcome
from slipstream.verdict.perturbations import UNCHANGED, USUAL_RANGES, Stress, list_ends
from slipstream.verdict.record import PROOF, TUNED, PlayerId, TestRecord


def list_run_stresses(run: Run) -> list[Stress]:
    """List the stresses that a run's options ask for, whatever its spaces and its players."""
    if run.robust:
        return [UNCHANGED, *list_ends(run.robust)]
    return list_ends(USUAL_RANGES) if run.stress else []


def count_run_stresses(run: Run, facts: Facts | None, control: Control | None) -> int:
    """Count the stresses for which time is set aside. `plan_stresses` knows more."""
    if control is None or control.has_no_end:
        return 0
    has_actuators = facts is not None and facts.actions == "gaussian" and facts.has_plain_actions
    return len(list_run_stresses(run)) if run.robust or (has_actuators and control.action_seconds) else 0


def plan_stresses(finished: FinishedRun, record: TestRecord) -> tuple[Stress, ...]:
    """Return `TestRecord.stresses`."""
    run = finished.run
    env = finished.env
    stresses = list_run_stresses(run) if record.opponents else []
    if run.robust or not stresses:
        return tuple(stresses)
    assert env is not None
    is_loop = record.plays[record.opponents[0]].is_controller and env.team is None and count_actuators(env.action_space)
    if not is_loop or exists_once(run, finished.objects) or record.checks.staging is None:
        return ()
    return tuple(each for each in stresses if each.name != "noise" or list_measured_paths(env.observation_space))


def add_stress_test(test: FreshEpisodes, record: TestRecord, names: Mapping[PlayerId, str]) -> TestRecord:
    """Play the stresses, as far as they are allotted. `names` are those of the players in the scheduler."""
    stresses = plan_stresses(test.finished, record)
    winners = _list_winners(record) if stresses else []
    record = replace(record, stresses=stresses)
    if not winners:
        return record
    players = [record.opponents[0], *winners]
    plays = dict(record.plays)
    with suppress(SlipstreamError):  # the stresses are then not played
        if stressed := _play_allotted(test, record, [names[player] for player in players]):
            plays |= {player: replace(plays[player], stressed=stressed.plays[names[player]]) for player in players}
    return replace(record, plays=plays)


def _list_winners(record: TestRecord) -> list[PlayerId]:
    """List the policies that may be delivered. A short stress test has time only for the best of them."""
    assessment = Assessment(record)
    first = record.opponents[0]
    policies = [player for player in (record.chosen, PROOF, TUNED) if player in assessment.estimates]
    examined = [assessment.examine(player) for player in policies if player is not None]
    leading = [each for each in examined if first in each.comparisons and each.comparisons[first].is_won]
    if record.robust:
        return [each.player for each in leading if each.feasible is not False]
    won = [each for each in leading if each.beats_base or decide_outcome(each).word == "won"]
    return [each.player for each in sorted(won, key=lambda each: -each.comparisons[first].difference)[:1]]


def _play_allotted(test: FreshEpisodes, record: TestRecord, names: list[str]) -> StressedTest | None:
    limits = test.limits
    least = count_least_scenarios(record.checks)
    costs = test.measure_costs(names)
    assert costs.test is not None
    most = record.checks.listed or max(least, len(test.played.episodes[names[0]]))
    costs = replace(costs, test=replace(costs.test, stresses=len(record.stresses), decisive=least, most=most))
    seconds = limits.timeline.allot(Phase.STRESS, limits.steps, costs)[Phase.STRESS].seconds
    counts = count_stresses(seconds, limits.timeline.is_budget, limits.steps, costs)
    if not counts.stresses or limits.should_stop():
        return None
    deadline = read_clock() + seconds
    stressed = StressedTest(test, names, counts.scale_steps)
    is_stopped = stressed.play(record.stresses[: counts.stresses], counts.scenarios, least, deadline)
    limits.timeline.end_phase(Phase.STRESS.title, is_stopped)
    return stressed
