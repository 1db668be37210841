"""The stress test that follows a win: a short one that only informs, or that of `robust`, on which the win depends."""

from __future__ import annotations

import time
from collections.abc import Mapping
from contextlib import suppress
from dataclasses import replace
from statistics import fmean

from slipstream.config.run import Run
from slipstream.envs.plant_scales import count_actuators, list_measured_paths
from slipstream.errors import SlipstreamError
from slipstream.evaluation.finished_run import FinishedRun
from slipstream.evaluation.fresh_episodes import MIN_SECONDS, FreshEpisodes
from slipstream.evaluation.stress.play import StressedTest
from slipstream.policies.policy import exists_once
from slipstream.verdict.assessment import Assessment, count_least_scenarios
from slipstream.verdict.decide import decide_outcome
from slipstream.verdict.perturbations import UNCHANGED, USUAL_RANGES, Stress, list_ends
from slipstream.verdict.record import PROOF, TUNED, PlayerId, TestRecord

STRESS_FRACTION = 0.1  # of a run's time
SHORT_RUN_SECONDS = 6.0  # that it may take after a run without a limit of time
MAX_SCENARIOS = 24  # under each stress
SCALES_FRACTION = 0.1  # of the time of the stress test
SAFETY = 1.2  # times the seconds of an episode in the verdict, whose batches are larger


def list_run_stresses(run: Run) -> list[Stress]:
    """List the stresses that a run's options ask for, whatever its spaces and its players."""
    if run.robust:
        return [UNCHANGED, *list_ends(run.robust)]
    return list_ends(USUAL_RANGES) if run.stress else []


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
    """Play the stresses, as far as the time allows. `names` are those of the players in the scheduler."""
    stresses = plan_stresses(test.finished, record)
    winners = _list_winners(record) if stresses else []
    record = replace(record, stresses=stresses)
    if not winners:
        return record
    players = [record.opponents[0], *winners]
    plays = dict(record.plays)
    with suppress(SlipstreamError):  # the stresses are then not played
        if stressed := _play_in_time(test, record, [names[player] for player in players]):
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


def _play_in_time(test: FreshEpisodes, record: TestRecord, names: list[str]) -> StressedTest | None:
    """Leave out the last stresses rather than play all of them too seldom. Overtime is only for the least scenarios."""
    limits = test.limits
    begun = time.monotonic()
    longest = max(limits.stress_seconds, min(limits.overtime, SHORT_RUN_SECONDS))
    if record.robust:
        longest = limits.stress_seconds + limits.overtime
    least = count_least_scenarios(record.checks)
    episode_seconds = sum(fmean(episode.seconds for episode in test.played.episodes[name]) for name in names)
    seconds = SAFETY * least * episode_seconds / test.scheduler.processes  # of one stress
    stresses = record.stresses[: max(0, int((longest - MIN_SECONDS) / max(seconds, 1e-6)))]
    if not stresses or limits.should_stop():
        return None
    stresses = record.stresses if record.robust else stresses
    stressed = StressedTest(test, names, SCALES_FRACTION * longest / test.step_seconds)
    if len(stresses) * seconds < limits.stress_seconds:
        most = record.checks.listed or max(least, min(MAX_SCENARIOS, len(test.played.episodes[names[0]])))
        stressed.play(stresses, most, least, begun + limits.stress_seconds)
    missing = [stress for stress in record.stresses if not stressed.has_played(stress, least)]
    if missing and begun + longest - time.monotonic() > MIN_SECONDS and not limits.should_stop():
        stressed.play(missing, least, least, begun + longest)
    return stressed
