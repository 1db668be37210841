"""Prepares the user's scenarios and constraints before training: tries the lists, and measures the controller."""

from __future__ import annotations

from dataclasses import replace
from statistics import fmean

from slipstream.config.metrics import list_constraints
from slipstream.config.run import Run
from slipstream.config.scenarios.lists import (
    SPLITS,
    count_listed_episodes,
    list_scenarios,
    refuse_overridden_arguments,
)
from slipstream.config.user_code.user_objects import UserObjects
from slipstream.config.values import Json
from slipstream.errors import ConfigError
from slipstream.evaluation.finished.layout import get_step_limit, lay_out_test
from slipstream.evaluation.play.scheduler import Quota
from slipstream.evaluation.players.opponents import Opponents
from slipstream.evaluation.protocol.scenarios import Scenarios
from slipstream.evaluation.scenario_check import check_scenarios
from slipstream.evaluation.seen_data import number_listed_units, refuse_seen_test
from slipstream.planning.allotment import POLICY_EPISODES
from slipstream.planning.costs import Phase, describe_preparations
from slipstream.planning.plan import Plan
from slipstream.planning.timeline import Timeline
from slipstream.system.clock import read_clock
from slipstream.verdict.statistics.claims import MIN_EPISODES
from slipstream.verdict.statistics.metric_results import list_values
from slipstream.warning import warn

UNSAFE_TRAINING = "training itself violates the constraints; only the verdict says whether the final policy meets them"


def prepare_yardstick(plan: Plan, objects: UserObjects, timeline: Timeline) -> Plan:
    """Return the plan with the limits that training needs; raises ConfigError if a list or a limit cannot work."""
    run = plan.run
    refuse_seen_test(run, objects)
    for text in _list_warnings(run, objects):
        warn("option", text)
    if not run.constraints:
        return plan
    measured: Json = {}
    if listed := count_listed_episodes(run, objects, "test"):
        measured["test_scenarios"] = listed
    if any(each.is_relative for each in list_constraints(run)):
        measured["controller_means"] = _measure_controller(plan, objects, timeline)
    return replace(plan, run=run.with_measured(**measured), request=plan.request.with_measured(measured))


def _list_warnings(run: Run, objects: UserObjects) -> list[str]:
    for split in SPLITS:
        if split in run.scenarios:
            check_scenarios(lay_out_test(run, objects, Opponents(run, objects), None, split=split))
    found = []
    tested = list_scenarios(run, objects, "test")
    if 0 < len(set(number_listed_units(run, objects, "test").values())) < MIN_EPISODES:
        found.append(
            f"scenarios: a test of fewer than {MIN_EPISODES} calls no policy better or feasible; those that differ "
            "only in their seeds, or in an option that one omits, count as one"
        )
    refuse_overridden_arguments("evaluate_env_kwargs", run.evaluate_env_kwargs, tested, is_given=True)
    if run.constraints and run.time_limit:
        found.append(
            f"constraints: training applies the limits to episodes of at most {run.time_limit:,} steps (time_limit)"
        )
    return list(dict.fromkeys(found))


def _measure_controller(plan: Plan, objects: UserObjects, timeline: Timeline) -> tuple[float, ...]:
    run = plan.run
    opponents = Opponents(run, objects)
    if not opponents:
        raise ConfigError("constraints: a limit of 'controller' needs your controller, as base or against")
    name, opponent = next(iter(opponents.items()))
    scheduler = lay_out_test(run, objects, opponents, None, split="train")
    scheduler = replace(scheduler, scenarios=Scenarios(run.seed, validation_width=1), copies=1)
    scheduler = replace(scheduler, max_steps=run.time_limit or get_step_limit(run))
    listed = count_listed_episodes(run, objects, "train") or 1
    portion = timeline.allot(Phase.MEANS, run.total_steps, describe_preparations(run, plan.facts))[Phase.MEANS]
    quota = Quota(opponent.make, listed * max(1, POLICY_EPISODES // listed), steps=max(1, portion.steps), least=listed)
    first = replace(scheduler, deadline=read_clock() + portion.seconds, is_test=True).play({name: quota})
    played = first.episodes or scheduler.play({name: replace(quota, episodes=1)}).episodes
    timeline.end_phase(Phase.MEANS.title, first.is_stopped)
    means = []
    for constraint in list_constraints(run):
        values = list_values(constraint.metric, played[name])
        if not values:
            raise ConfigError(f"constraints.{constraint.metric.name}: no episode of {name} has a value of this metric")
        means.append(fmean(values))
    return tuple(means)
