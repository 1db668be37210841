"""Plays scenarios to find out whether an option that one of them omits is only the default of `reset`."""

from __future__ import annotations

from collections.abc import Callable, Generator, Iterator, Sequence
from contextlib import closing, suppress
from dataclasses import replace
from functools import cache, partial
from itertools import islice
from typing import Any, NamedTuple, TypeVar

from slipstream.config.run import Run
from slipstream.config.scenarios.lists import Scenario, Split, identify_value, list_scenarios
from slipstream.config.scenarios.omissions import Candidates, Variants, list_candidates, list_variants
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

Found = TypeVar("Found")
Job = Callable[["_RandomPlay"], Iterator[Found]]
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
    env_kwargs = get_env_kwargs(run, split)
    groups = list_candidates(_complete_scenarios(tested, env_kwargs), seen, defaults)
    if not groups or find_repeated_scenario(tested, env_kwargs, seen, defaults):
        return tested
    matches = [Match(each.positions[0], each.others[0]) for each in groups if each.has_shared_option]
    if not exists_once(run, objects):
        with suppress(RunFailed):
            matches = _run_alone(run, objects, split, partial(_find_first_match, groups))
    if not matches:
        return tested
    position, options = matches[0]
    own = tested[position].options
    return [replace(each, options=options) if are_same(each.options, own) else each for each in tested]


def pair_dependent_scenarios(run: Run, objects: UserObjects, split: Split, defaults: Json) -> list[tuple[str, str]]:
    """Name the entries of a split's list that differ only in omitted options, and so are not independent.

    Two with a shared option are one scenario or variants of one. Two without must play the same. Only one of several
    values can be the default, so each group gives one pair.
    """
    scenarios = list_scenarios(run, objects, split)
    groups = list_variants(_complete_scenarios(scenarios, get_env_kwargs(run, split)), defaults)
    pairs = [(each.positions[0], each.others[0]) for each in groups if each.has_shared_option]
    unrelated = [each for each in groups if not each.has_shared_option]
    if unrelated and not exists_once(run, objects):
        with suppress(RunFailed):
            pairs += _run_alone(run, objects, split, partial(_pair_equal_scenarios, unrelated))
    return [(scenarios[first].name, scenarios[second].name) for first, second in pairs]


def get_env_kwargs(run: Run, split: Split) -> Json:
    """Return the arguments that lie beneath those of a split's scenarios."""
    return run.env_kwargs | (run.evaluate_env_kwargs if split == "test" else {})


def _complete_scenarios(scenarios: Sequence[Scenario], env_kwargs: Json) -> list[Scenario]:
    return [replace(each, env_kwargs=env_kwargs | each.env_kwargs) for each in scenarios]


def _run_alone(run: Run, objects: UserObjects, split: Split, job: Job[Found]) -> list[Found]:
    scheduler = lay_out_test(run, objects, Opponents(run, objects), None, split=split)
    alone = replace(scheduler, processes=1, copies=1)
    return list(alone.run_jobs([partial(_run_job, alone.detach(), job)], bool))


def _run_job(scheduler: Scheduler, job: Job[Found]) -> Generator[Found, None, None]:
    options = [each.options for each in list_scenarios(scheduler.run, scheduler.objects)]
    with closing(scheduler.open_environment(0, scheduler.derive_batch_seeds(0))) as batch:
        wrapped: Any = batch.list_copies()[0]
        env = wrapped.open_scenario.__self__  # beneath the wrappers that need a reset of their own
        yield from job(_RandomPlay(env, options, scheduler.max_steps))


class _RandomPlay:
    """Compares `options` by their positions, and plays no episode twice."""

    def __init__(self, env: Any, options: list[Json], max_steps: int) -> None:
        self.env = env
        self.options = options
        self.max_steps = max_steps
        self.identify_course = cache(self._identify_course)

    def _identify_course(self, position: int, stage: int) -> str:
        earlier = self.identify_course(position, stage=stage - 1) if stage else ""
        steps = min(EPISODE_STEPS[stage], self.max_steps)
        return earlier + _identify_episode(self.env, stage, steps, self.options[position])

    def add_options(self, options: Sequence[Json]) -> range:
        """Return the positions of further ones."""
        self.options += options
        return range(len(self.options) - len(options), len(self.options))

    def find_equal_pair(self, own: Sequence[int], others: Sequence[int]) -> tuple[int, int] | None:
        """Play each scenario for as long as one of the other side has had the same episodes."""
        for stage in range(len(EPISODE_STEPS)):
            identify = partial(self.identify_course, stage=stage)
            shared = set(map(identify, others)) & set(map(identify, own))
            own = [each for each in own if identify(each) in shared]
            others = [each for each in others if identify(each) in shared]
        pairs = ((first, second) for first in own for second in others if identify(first) == identify(second))
        return next(pairs, None)


def _find_first_match(groups: Sequence[Candidates], play: _RandomPlay) -> Iterator[Match]:
    for group in groups:
        play.env.open_scenario(group.positions[0])
        if group.has_shared_option and not _does_seed_repeat(play.env, group.others[0]):
            yield Match(group.positions[0], group.others[0])
            return
        if pair := play.find_equal_pair(group.positions, play.add_options(group.others)):
            yield Match(pair[0], play.options[pair[1]])
            return


def _pair_equal_scenarios(groups: Sequence[Variants], play: _RandomPlay) -> Iterator[tuple[int, int]]:
    for group in groups:
        play.env.open_scenario(group.positions[0])
        if pair := play.find_equal_pair(group.positions, group.others):
            yield pair


def _does_seed_repeat(env: Any, options: Json) -> bool:
    first = _identify_episode(env, 0, SHORT_STEPS, options)
    return first == _identify_episode(env, 0, SHORT_STEPS, options)


def _identify_episode(env: Any, seed: int, steps: int, options: Json) -> str:
    """Return a checksum of an episode until an error. `info` is left out, as it may repeat the options."""
    checksums = []
    with suppress(*USER_ERRORS), keep_global_generators():
        for step in islice(play_randomly(env, seed, options), steps + 1):
            checksums.append(identify_value(list(step[:2])))  # noqa: PERF401 (those before an error count)
    return identify_value(checksums)
