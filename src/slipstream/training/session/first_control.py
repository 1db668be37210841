"""The control experiment of the user's own players, which comes before training, so that no training is in vain."""

from __future__ import annotations

import math
import warnings
from collections.abc import Callable
from pathlib import Path

from slipstream.config.facts import Facts
from slipstream.config.run import Run
from slipstream.config.user_objects import UserObjects
from slipstream.envs.controllers import is_controller
from slipstream.envs.description import Description
from slipstream.envs.families.board_games import rows as boards
from slipstream.envs.families.board_games.programs import is_program
from slipstream.envs.families.multi_agent.teams import ONE_TEAM
from slipstream.envs.families.turn_based import spiel
from slipstream.errors import ConfigError
from slipstream.evaluation.advice import describe_later_test
from slipstream.evaluation.finished_run import find_refusal
from slipstream.evaluation.layout import control_opponents, lay_out_test
from slipstream.evaluation.matches.final_test import check_users_player
from slipstream.evaluation.matches.games import is_competitive
from slipstream.evaluation.opponents import Opponents
from slipstream.evaluation.protocol.control import Control
from slipstream.evaluation.protocol.duration import Duration
from slipstream.planning.plan import Plan
from slipstream.planning.time_limits import MIN_TOLERANCE_SECONDS, TIME_TOLERANCE, get_time_limit
from slipstream.training.session.conclusion import MAX_TEST_SECONDS
from slipstream.verdict.statistics.claims import MIN_EPISODES, NO_CONTROL

EPISODE_FRACTION = 0.2  # of the time of training; a test of longer episodes would not fit anyway
MIN_EPISODE_SECONDS = 1.0
UNTIMED_EPISODE_SECONDS = 15.0  # the least, where no limit of time is given


def control_before_training(
    plan: Plan,
    objects: UserObjects,
    directory: Path | None,
    seconds: float = math.inf,
    parallel_runs: int = 1,
    should_stop: Callable[[], bool] = bool,
) -> Control | None:
    """Play the experiment, if the run will be tested against a player of the user's. `seconds` are a budget's."""
    run = plan.run
    opponents = Opponents(run, objects)
    if (
        not opponents
        or find_refusal(run, objects)
        or is_competitive(run)
        or (plan.facts is not None and plan.facts.game)
    ):
        return None
    episode_seconds = max(
        MIN_EPISODE_SECONDS, EPISODE_FRACTION * (get_time_limit(run) if math.isinf(seconds) else seconds)
    )
    if math.isinf(episode_seconds):
        training_seconds = run.total_steps * (plan.facts.step_seconds if plan.facts else 0.0) / plan.machine.cores
        episode_seconds = max(EPISODE_FRACTION * training_seconds, UNTIMED_EPISODE_SECONDS)
    scheduler = lay_out_test(run, objects, opponents, directory, parallel_runs)
    return control_opponents(scheduler, opponents, episode_seconds, should_stop)


def check_match_options(run: Run, objects: UserObjects, has_new_teams: bool, env: Facts | Description | None) -> None:
    """Raise ConfigError if the matches after training could not be played."""
    is_zero_sum = env is not None and env.two_players
    if is_competitive(run, env):
        if (run.against or has_new_teams) and not find_refusal(run, objects):
            check_users_player(run, objects)
    elif run.teams == ONE_TEAM and (is_zero_sum or (boards.owns(run.env) and not spiel.owns(run.env))):
        raise ConfigError(f"teams: {ONE_TEAM!r} is for agents that cooperate, and {run.env} is a zero-sum game")
    elif is_program(run.against) and objects.against.value is None and not is_controller(run.against):
        raise ConfigError(f"against: {run.against} plays games, and {run.env} has no competing agents (see teams)")
    elif run.against and env is not None and env.agents > 1 and not run.hierarchy.every:
        warnings.warn(
            "against will not play, as the agents count as one team; if they compete, give teams", stacklevel=2
        )


def refuse_unfair_test(control: Control | None) -> None:
    """Raise ConfigError if no time could make the test fair."""
    if control is not None and control.objection not in ("", NO_CONTROL):
        raise ConfigError(f"controller: {control.objection.removeprefix('the controller ')}")


def measure_duration(plan: Plan, control: Control, policy_seconds: float = 0.0) -> Duration:
    """Return the costs of a plan's test. Until a policy has played, its episodes are taken for the controller's."""
    run = plan.run
    cores = plan.machine.cores
    processes = run.worker_count if run.waits else min(cores, run.max_envs or cores)
    if run.backend == "thread" and not run.waits:
        processes = 1
    return Duration(run, control, policy_seconds or control.episode_seconds, processes)


def explain_lack_of_time(plan: Plan, objects: UserObjects, directory: Path, control: Control) -> str:
    """Say that the time cannot hold a fair test, and what follows from that."""
    cause = f"an episode of {control.player} takes {control.episode_seconds:.3g} s"
    if control.has_no_end:
        cause = f"an episode of {control.player} has not ended in {control.episode_steps:,} steps"
    delivery = "the controller will be delivered. Afterwards" if plan.run.base else "there will be none. Afterwards"
    advice = describe_later_test(plan.run, objects, directory, control.has_no_end)
    return f"the time cannot hold a fair test, as {cause}, so {delivery} {advice}"


def describe_single_test(plan: Plan, objects: UserObjects, directory: Path, control: Control) -> list[str]:
    """Tell of the remedy of a run without a time budget, and whether its time allows the test."""
    lines = [control.staging.remedy] if control.staging.remedy else []
    limit = get_time_limit(plan.run)
    allowed = max(MIN_TOLERANCE_SECONDS, TIME_TOLERANCE * limit)
    if math.isinf(limit):
        step_seconds = plan.facts.step_seconds if plan.facts else 0.0
        allowed = max(MAX_TEST_SECONDS, plan.run.total_steps * step_seconds / plan.machine.cores)
    if control.lacks_whole_episodes(plan.run) or (
        not control.has_no_end and measure_duration(plan, control).estimate_seconds(MIN_EPISODES) > allowed
    ):
        lines.append(explain_lack_of_time(plan, objects, directory, control))
    return lines
