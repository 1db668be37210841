"""Plays the test of a finished run, and returns its record."""

from __future__ import annotations

from collections.abc import Sequence
from dataclasses import replace
from typing import NamedTuple

from slipstream.errors import RunFailed, SlipstreamError
from slipstream.evaluation.episodes import require_completed
from slipstream.evaluation.finished_run import FinishedRun
from slipstream.evaluation.fresh_episodes import (
    DETERMINISTIC,
    PROVEN,
    FreshEpisodes,
    VerdictLimits,
    choose_scenarios,
    list_own_players,
)
from slipstream.evaluation.layout import MANY_EPISODES
from slipstream.evaluation.matches.final_test import play_test_matches
from slipstream.evaluation.matches.games import is_competitive
from slipstream.evaluation.recorder import (
    complete_record,
    identify_player,
    record_matches,
    record_plays,
    record_untested_plays,
)
from slipstream.evaluation.stress.after_win import add_stress_test
from slipstream.evaluation.traces import Curves, extract_curves
from slipstream.store.delivery import read_delivery
from slipstream.verdict.assessment import Assessment
from slipstream.verdict.choice import DELIVERIES, choose_policy
from slipstream.verdict.episode import list_completed
from slipstream.verdict.record import FINAL, PROOF, TUNED, Labels, Play, PlayerId, TestRecord
from slipstream.verdict.statistics.claims import MIN_EPISODES, Checks
from slipstream.verdict.statistics.comparison import Comparison
from slipstream.verdict.statistics.estimate import Estimate
from slipstream.verdict.tuning import TUNED_NAME

OVERTIME_FACTOR = 4  # times the planned seconds
VALIDATION_FRACTION = 0.3  # of the time of a verdict, which it adds to that
NO_TIME = "that would have taken too much of the run's time"
STOPPED = "a signal has stopped its evaluation"


class PlayedTest(NamedTuple):
    """A record, and the first episode of each tested player for the report."""

    record: TestRecord
    curves: dict[PlayerId, Curves]


def play_test(finished: FinishedRun, limits: VerdictLimits) -> PlayedTest:
    """Play as much as the limits allow. Without any episode, the record has the reason."""
    env = finished.env
    horizon = finished.run.evaluate_time_limit
    record = TestRecord(record_untested_plays(finished), Checks(horizon=horizon, is_declared=bool(horizon)))
    is_game = is_competitive(finished.run, env)
    play = _play_matches if is_game else _choose_and_play
    if not finished.state["version"] and not finished.run.has_start:
        reason = f"nothing was learned: the run ended after {finished.state['steps']:,} steps, before its first update"
        record = replace(record, state="untrained", labels=Labels(reason=reason))
    else:
        try:
            if env is not None and not limits.refusal and (test := play(finished, limits)):
                return test
            reason = limits.refusal or (STOPPED if limits.should_stop() else NO_TIME)
            has_no_end = limits.control is not None and limits.control.has_no_end
            record = replace(record, state="skipped", has_no_end=has_no_end, labels=Labels(reason=reason))
        except RunFailed as error:
            labels = Labels(reason=_describe_failure(error), first_error=str(error))
            record = replace(record, state="failed", labels=labels)
        except SlipstreamError as error:
            record = replace(record, state="refused", labels=Labels(reason=_describe_failure(error)))
        if is_game:
            record = replace(record, state="self-play", plays={FINAL: Play()})
    return PlayedTest(complete_record(record, finished, choose_scenarios(finished, limits)), {})


def _describe_failure(error: SlipstreamError) -> str:
    lines = str(error).strip().splitlines()
    return f"its evaluation failed ({lines[0] if len(lines) == 1 else f'{lines[0]} {lines[-1]}'})"


def _play_matches(finished: FinishedRun, limits: VerdictLimits) -> PlayedTest | None:
    matches = play_test_matches(finished, limits)
    return PlayedTest(record_matches(finished, matches, choose_scenarios(finished, limits)), {}) if matches else None


def _choose_and_play(finished: FinishedRun, limits: VerdictLimits) -> PlayedTest | None:
    if "test" not in finished.run.scenarios:
        return _play_with_overtime(finished, limits)
    chosen, better = _choose_on_validation(finished, limits)
    test = _play_with_overtime(finished, replace(limits, chosen=chosen.role.value))
    return test and test._replace(record=replace(test.record, better_checkpoint=better))


def _choose_on_validation(finished: FinishedRun, limits: VerdictLimits) -> tuple[PlayerId, Comparison | None]:
    """Choose without the test scenarios, and find a better checkpoint."""
    own = [identify_player(finished, name) for name in list_own_players(finished)]
    if (earlier := read_delivery(finished.loaded)) is not None:  # of a race's validation, or of an earlier test
        return next((player for player in own if DELIVERIES[player] == earlier), FINAL), None
    if len(own) == 1 and not finished.kept_policies:
        return FINAL, None
    limits = replace(limits, split="validation", seconds=VALIDATION_FRACTION * limits.seconds)
    validation = FreshEpisodes(finished, limits)
    if validation.has_time:
        validation.play_first_rounds()
    if not list_completed(validation.played.episodes.get(DETERMINISTIC, [])):
        return FINAL, None
    assessment = Assessment(_record_so_far(validation, [DETERMINISTIC]))
    chosen = choose_policy(assessment)
    return chosen, assessment.find_better_checkpoint(chosen)


def _play_with_overtime(finished: FinishedRun, limits: VerdictLimits) -> PlayedTest | None:
    """Repeat a test that a busy machine has slowed down. The first could not be won, so it was no second chance."""
    test = _play_fresh_episodes(finished, limits)
    seconds = min(limits.overtime, OVERTIME_FACTOR * limits.seconds)
    if seconds <= limits.seconds or limits.should_stop() or (test is not None and not _is_too_short(test.record)):
        return test
    return _play_fresh_episodes(finished, replace(limits, seconds=seconds)) or test


def _is_too_short(record: TestRecord) -> bool:
    plays = [record.plays[player] for player in (record.chosen or FINAL, *record.opponents)]
    return any(len(play.episodes) < (record.checks.listed or MIN_EPISODES) and not play.error for play in plays)


def _play_fresh_episodes(finished: FinishedRun, limits: VerdictLimits) -> PlayedTest | None:
    """Return None if the time has not allowed a round of the policy."""
    test = FreshEpisodes(finished, limits)
    if not test.has_time:
        return None
    test.play_first_rounds()
    played = test.played
    if not {DETERMINISTIC, limits.chosen or DETERMINISTIC} <= played.episodes.keys():
        return None
    first = Assessment(_record_so_far(test, [DETERMINISTIC]))
    chosen = identify_player(finished, limits.chosen) if limits.chosen else choose_policy(first)
    ids = {name: identify_player(finished, name) for name in (chosen.role.value, *finished.rules, PROVEN)}
    others = [name for name in (PROVEN, TUNED_NAME) if ids.get(name) in first.estimates]
    if not others:  # else those still have their test
        require_completed(played.episodes[chosen.role], "the policy")
    tested = [name for name, player in ids.items() if player in first.estimates]
    if _is_worth_more(test, [first.estimates[ids[name]] for name in tested]):
        test.play_further_rounds(tested, finished.listed_episodes or limits.episodes or MANY_EPISODES)
    if (mended := test.mend_leak()) is not None:
        return _play_fresh_episodes(finished, mended)
    tested = [name for name in tested if name not in played.errors]
    test.keep_common_scenarios(tested)
    require_completed(played.episodes[next(filter(tested.__contains__, others), chosen.role)], "the policy")
    record = _record_so_far(test, tested)
    if finished.run.scenarios and Assessment(record).needs_training_episodes([chosen, PROOF, TUNED]):
        test.play_training_scenarios(tested)
        record = _record_so_far(test, tested)
    record = replace(
        record,
        chosen=chosen,
        has_no_end=test.control.lacks_whole_episodes(finished.run),
        lacks_training_episodes=test.lacks_training_episodes,
    )
    assert finished.env is not None
    curves = {ids[name]: extract_curves(played.episodes[name], finished.env) for name in ids if name in played.episodes}
    record = complete_record(record, finished, test.scheduler.scenarios)
    return PlayedTest(add_stress_test(test, record, {player: name for name, player in ids.items()}), curves)


def _record_so_far(test: FreshEpisodes, tested: Sequence[str]) -> TestRecord:
    checks = test.list_checks(tested)
    return record_plays(test.finished, test.quotas, test.played, checks, test.limits.split, test.of_training)


def _is_worth_more(test: FreshEpisodes, tested: Sequence[Estimate]) -> bool:
    """Tell whether further scenarios are worth their time. The first of the `tested` is the policy."""
    if test.played.leaks:
        return False
    if test.finished.run.constraints or test.finished.listed_episodes:
        return True
    is_needed = test.limits.reserved or len(tested) > 1 or tested[0].catastrophe is not None
    return is_needed and not all(map(_has_met_all, tested))


def _has_met_all(player: Estimate) -> bool:
    """Tell whether further scenarios would repeat those of its whole episodes."""
    is_repeating = player.is_one_episode or len(player.episodes) < player.played
    return is_repeating and not any(episode.cut for episode in player.episodes)
