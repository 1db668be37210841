"""Plays two scenarios to find out whether an option that one of them omits is only the default of `reset`."""

from __future__ import annotations

import copy
from collections.abc import Generator, Sequence
from contextlib import closing, suppress
from dataclasses import replace
from functools import partial
from typing import Any

from slipstream.config.run import Run
from slipstream.config.scenarios.lists import Scenario, Split, identify_value, list_scenarios
from slipstream.config.scenarios.omissions import Candidate, list_candidates
from slipstream.config.scenarios.repeats import find_repeated_scenario
from slipstream.config.user_code.argument_values import are_same, copy_argument
from slipstream.config.user_code.user_objects import UserObjects
from slipstream.config.values import Json
from slipstream.envs.batches.reset_modes import keep_global_generators
from slipstream.envs.core.failures import HEARTBEAT
from slipstream.errors import USER_ERRORS, RunFailed
from slipstream.evaluation.finished.layout import lay_out_test
from slipstream.evaluation.play.scheduler import Scheduler
from slipstream.evaluation.players.opponents import Opponents
from slipstream.policies.environments import exists_once

EPISODE_STEPS = (16, 10_000)  # of the episodes that must all be equal; the short one spares most pairs the long one


def respell_scenarios(
    run: Run, objects: UserObjects, split: Split, seen: Sequence[Scenario], defaults: Json
) -> list[Scenario]:
    """List those of a split. One that plays as one of the `seen` gets its options.

    A pair that cannot be played counts as equal, so that it gives no win.
    """
    tested = list_scenarios(run, objects, split)
    env_kwargs = run.env_kwargs | (run.evaluate_env_kwargs if split == "test" else {})
    whole = [replace(each, env_kwargs=env_kwargs | each.env_kwargs) for each in tested]
    candidates = list_candidates(whole, seen, defaults)
    if not candidates or find_repeated_scenario(tested, env_kwargs, seen, defaults):
        return tested
    if not exists_once(run, objects):
        scheduler = lay_out_test(run, objects, Opponents(run, objects), None, split=split)
        alone = replace(scheduler, processes=1, copies=1)
        with suppress(RunFailed):
            candidates = list(alone.run_jobs([partial(_find_equal, alone.detach(), candidates)], bool))
    if not candidates:
        return tested
    position, options = candidates[0]
    own = tested[position].options
    return [replace(each, options=options) if are_same(each.options, own) else each for each in tested]


def _find_equal(scheduler: Scheduler, candidates: Sequence[Candidate]) -> Generator[Candidate, None, None]:
    with closing(scheduler.open_environment(0, scheduler.derive_batch_seeds(0))) as batch:
        wrapped: Any = batch.list_copies()[0]
        env = wrapped.open_scenario.__self__  # beneath the wrappers that need a reset of their own
        for candidate in candidates:
            scenario, _ = env.open_scenario(candidate.position)
            if _are_episodes_equal(env, scenario.options, candidate.options, scheduler.max_steps):
                yield candidate
                return


def _are_episodes_equal(env: Any, first: Json, second: Json, max_steps: int) -> bool:
    for seed, steps in enumerate(EPISODE_STEPS):
        play = partial(_play_randomly, env, seed, min(steps, max_steps))
        if play(first) != play(second):
            return False
    return True


def _play_randomly(env: Any, seed: int, steps: int, options: Json) -> list[str]:
    """Return a checksum for each step until an error. `info` is left out, as it may repeat the options."""
    checksums = []
    with suppress(*USER_ERRORS), keep_global_generators():
        actions = copy.deepcopy(env.action_space)
        actions.seed(seed)
        checksums.append(identify_value(env.reset_with_options(seed, copy_argument(options))[0]))
        for _ in range(steps):
            HEARTBEAT.get()()
            observation, reward, is_terminated, is_truncated, _ = env.step(actions.sample())
            checksums.append(identify_value([observation, reward]))
            if is_terminated or is_truncated:
                break
    return checksums
