"""Plays the test of a finished run whose agents compete, and checks its opponent before training."""

from __future__ import annotations

import math
from dataclasses import replace

from slipstream.config.run import Run, UserObjects
from slipstream.errors import ConfigError
from slipstream.evaluation.finished_run import FinishedRun
from slipstream.evaluation.fresh_episodes import MIN_SECONDS, VerdictLimits, choose_scenarios
from slipstream.evaluation.matches.opponents import list_users_player
from slipstream.evaluation.matches.schedule import BASELINE_PAIRS, Matches, MatchSchedule
from slipstream.evaluation.matches.strength import schedule_matches

TEST_PAIRS = 500
CHECK_SECONDS = 2.0


def play_test_matches(finished: FinishedRun, limits: VerdictLimits) -> Matches:
    """Play as many games as the limits allow; raises as `MatchSchedule.play_here`."""
    run = finished.run
    if limits.seconds < MIN_SECONDS:
        return {}
    pairs = math.ceil(limits.episodes / 2) or (TEST_PAIRS if run.against else BASELINE_PAIRS)
    schedule = replace(
        schedule_matches(finished, choose_scenarios(finished, limits).seed, pairs),
        run=replace(run, env_kwargs=run.env_kwargs | run.evaluate_env_kwargs),
        seconds=limits.seconds,
        overtime=limits.overtime,
    )
    return schedule.play_in_worker(limits.should_stop)


def check_users_player(run: Run, objects: UserObjects) -> None:
    """Let the player of `against` meet random play; raises ConfigError if it cannot play the game."""
    opponents = list_users_player(run, objects)
    schedule = MatchSchedule(run, objects, "random", opponents, run.seed, 4, CHECK_SECONDS, has_baselines=False)
    for match in schedule.play_in_worker().values():
        if match.error:
            raise ConfigError(match.error)
