"""Plays scenarios to find out whether an option that one of them omits is only the default of `reset`."""

from __future__ import annotations

from collections.abc import Generator, Sequence
from contextlib import closing, suppress
from dataclasses import replace
from functools import partial
from itertools import islice
from typing import Any, NamedTuple

from slipstream.config.run import Run
from slipstream.config.scenarios.lists import Scenario, Split, identify_value, list_scenarios
from slipstream.config.scenarios.omissions import Candidates, list_candidates
from slipstream.config.scenarios.repeats import find_repeated_scenario
from slipstream.config.user_code.argument_values import are_same
from slipstream.config.user_code.user_objects import UserObjects
from slipstream.config.values import Json
from slipstream.envs.batches.reset_modes import keep_global_generators
from slipstream.errors import USER_ERRORS, RunFailed
from slipstream.evaluation.finished.layout import lay_out_test
from slipstream.evaluation.play.random_episode import play_randomly
from slipstream.evaluation.play.scheduler import Scheduler
from slipstream.evaluation.players.opponents import Opponents
from slipstream.policies.environments import exists_once

SHORT_STEPS = 16
EPISODE_STEPS = (0, SHORT_STEPS, 10_000)  # of the episodes that must all be equal; each spares most scenarios the next


class Match(NamedTuple):
    """The position of a scenario in the test's list, and the options of one of training that plays the same."""

    position: int
    options: Json


def respell_scenarios(
    run: Run, objects: UserObjects, split: Split, seen: Sequence[Scenario], defaults: Json
) -> list[Scenario]:
    """List those of a split. The first that plays as one of the `seen` gets its options.

    Two with a shared option count as equal if play cannot compare them, so that they give no win.
    """
    tested = list_scenarios(run, objects, split)
    env_kwargs = run.env_kwargs | (run.evaluate_env_kwargs if split == "test" else {})
    whole = [replace(each, env_kwargs=env_kwargs | each.env_kwargs) for each in tested]
    groups = list_candidates(whole, seen, defaults)
    if not groups or find_repeated_scenario(tested, env_kwargs, seen, defaults):
        return tested
    matches = [Match(each.positions[0], each.others[0]) for each in groups if each.has_shared_option]
    if not exists_once(run, objects):
        scheduler = lay_out_test(run, objects, Opponents(run, objects), None, split=split)
        alone = replace(scheduler, processes=1, copies=1)
        with suppress(RunFailed):
            matches = list(alone.run_jobs([partial(_find_first_match, alone.detach(), groups)], bool))
    if not matches:
        return tested
    position, options = matches[0]
    own = tested[position].options
    return [replace(each, options=options) if are_same(each.options, own) else each for each in tested]


def _find_first_match(scheduler: Scheduler, groups: Sequence[Candidates]) -> Generator[Match, None, None]:
    scenarios = list_scenarios(scheduler.run, scheduler.objects)
    with closing(scheduler.open_environment(0, scheduler.derive_batch_seeds(0))) as batch:
        wrapped: Any = batch.list_copies()[0]
        env = wrapped.open_scenario.__self__  # beneath the wrappers that need a reset of their own
        for group in groups:
            env.open_scenario(group.positions[0])
            own = {position: scenarios[position].options for position in group.positions}
            if group.has_shared_option and not _does_seed_repeat(env, group.others[0]):
                yield Match(group.positions[0], group.others[0])
                return
            if match := _compare_episodes(env, own, group.others, scheduler.max_steps):
                yield match
                return


def _does_seed_repeat(env: Any, options: Json) -> bool:
    first = _identify_episode(env, 0, SHORT_STEPS, options)
    return first == _identify_episode(env, 0, SHORT_STEPS, options)


def _compare_episodes(env: Any, own: dict[int, Json], others: Sequence[Json], max_steps: int) -> Match | None:
    """Play each scenario for as long as one of the other side has had the same episodes."""
    theirs = dict(enumerate(others))
    own_courses = dict.fromkeys(own, "")
    their_courses = dict.fromkeys(theirs, "")
    for seed, steps in enumerate(EPISODE_STEPS):
        play = partial(_identify_episode, env, seed, min(steps, max_steps))
        their_courses = {key: course + play(theirs[key]) for key, course in their_courses.items()}
        own_courses = {key: course + play(own[key]) for key, course in own_courses.items()}
        shared = set(own_courses.values()) & set(their_courses.values())
        own_courses = {key: course for key, course in own_courses.items() if course in shared}
        their_courses = {key: course for key, course in their_courses.items() if course in shared}
    by_course = {course: theirs[key] for key, course in their_courses.items()}
    return next((Match(position, by_course[course]) for position, course in own_courses.items()), None)


def _identify_episode(env: Any, seed: int, steps: int, options: Json) -> str:
    """Return a checksum of an episode until an error. `info` is left out, as it may repeat the options."""
    checksums = []
    with suppress(*USER_ERRORS), keep_global_generators():
        for step in islice(play_randomly(env, seed, options), steps + 1):
            checksums.append(identify_value(list(step[:2])))  # noqa: PERF401 (those before an error count)
    return identify_value(checksums)
