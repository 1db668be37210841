"""Tries the user's scenarios before any is played, so that a fault in the test's does not wait until the verdict."""

from __future__ import annotations

import time
import weakref
from collections.abc import Generator, Iterator
from contextlib import closing, suppress
from dataclasses import replace
from functools import partial
from typing import Any

import numpy as np

from slipstream.assembly.metrics import make_meter
from slipstream.config.scenarios.lists import list_scenarios
from slipstream.config.user_code.argument_values import are_same, copy_argument
from slipstream.envs.batches.reset_modes import keep_global_generators
from slipstream.envs.core.failures import Stopped
from slipstream.envs.core.layers import list_layers
from slipstream.envs.identity.reachable import Reachable
from slipstream.errors import USER_ERRORS, ConfigError, SlipstreamError, convert_exit, format_one_line, nearest
from slipstream.evaluation.play.random_episode import play_randomly
from slipstream.evaluation.play.scheduler import Scheduler
from slipstream.policies.environments import exists_once

MISSPELLING = 0.8  # the similarity of an unread option to one that is missed
SECONDS = 0.3  # for the scenarios of a list, beyond its first and its last
UNREAD_SECONDS = 10.0  # for those with an option that is unread so far, as `reset` may read it only in some
PLAY_SECONDS = 2.0  # of an episode that shows whether an option has an effect
EVERY_KEY = ""


class _WatchedOptions(dict[str, Any]):
    """Notes each key that is `asked` for, and `EVERY_KEY` for any other use."""

    asked: set[str]

    def __getitem__(self, key: str) -> Any:
        self.asked.add(str(key))
        return super().__getitem__(key)

    def __contains__(self, key: object) -> bool:
        self.asked.add(str(key))
        return super().__contains__(key)

    def __iter__(self) -> Iterator[str]:
        self.asked.add(EVERY_KEY)
        return super().__iter__()

    def __getattribute__(self, name: str) -> Any:
        if name not in ("asked", "get", "pop", "__class__"):
            self.asked.add(EVERY_KEY)
        return super().__getattribute__(name)

    def get(self, key: str, default: Any = None) -> Any:
        self.asked.add(str(key))
        return super().get(key, default)

    def pop(self, key: str, *default: Any) -> Any:
        self.get(key)
        return super().pop(key, *default)


def check_scenarios(scheduler: Scheduler) -> None:
    """Reset the environment to the scheduler's scenarios.

    Raises:
        ConfigError: it raises, or ignores one of their options.
    """
    if not scheduler.run.scenarios or exists_once(scheduler.run, scheduler.objects):
        return
    alone = replace(scheduler, processes=1, copies=1)
    unread = list(alone.run_jobs([partial(_find_unread_options, alone.detach())], scheduler.should_stop))
    if unread:
        raise ConfigError(
            f"scenarios: the environment never reads the options {', '.join(unread)}, so they would change "
            "nothing; use the names that it reads, or remove them"
        )


def _find_unread_options(scheduler: Scheduler) -> Generator[str, None, None]:
    scenarios = list_scenarios(scheduler.run, scheduler.objects)
    given: set[str] = set()
    read: set[str] = set()
    index = 0
    try:
        with closing(scheduler.open_environment(0, scheduler.derive_batch_seeds(0))) as batch:
            begun = time.monotonic()
            for count, index in enumerate(dict.fromkeys([0, *reversed(range(len(scenarios)))])):
                keys = scenarios[index].options.keys()
                seconds = SECONDS if keys <= read else UNREAD_SECONDS
                if count > 1 and keys <= given and time.monotonic() > begun + seconds:
                    continue
                given |= keys
                read |= _list_read_options(batch.list_copies()[0], index, read, scheduler)
    except (SlipstreamError, Stopped):
        raise
    except USER_ERRORS as raised:
        error = convert_exit(raised)
        cause = f"{type(error).__name__}: {format_one_line(error)}"
        raise ConfigError(f"scenarios: the environment cannot begin {scenarios[index].name!r}: {cause}") from error
    unread = sorted(map(repr, given - read))
    if given and not read:
        raise ConfigError(
            f"scenarios: the environment's reset ignores their options ({', '.join(unread)}); arguments of its "
            "constructor belong into env_kwargs"
        )
    yield from unread


def _list_read_options(env: Any, index: int, known: set[str], scheduler: Scheduler) -> set[str]:
    """If `reset` keeps or copies all options, one is read if the code names it, or if it changes an episode."""
    env = env.open_scenario.__self__  # beneath the wrappers that need a reset of their own
    scenario, seed = env.open_scenario(index)
    options = _WatchedOptions(copy_argument(scenario.options))
    options.asked = asked = set[str]()
    try:
        env.reset_with_options(seed, options)
    except USER_ERRORS:  # it may take only a plain dictionary, as to copy or to save it
        env.reset_with_options(seed, copy_argument(scenario.options))
        asked.add(EVERY_KEY)
    is_copied = EVERY_KEY in asked  # which may ask for each key
    unread = {key for key in scenario.options if is_copied or str(key) not in asked}
    for key in () if is_copied else unread:
        if near := nearest(str(key), sorted(asked - scenario.options.keys()), cutoff=MISSPELLING):
            raise ConfigError(f"scenarios: {scenario.name!r} has the option {key!r}, but reset asks for {near[0]!r}")
    kept = weakref.ref(options)
    del options
    if unread - known and (kept() is not None or is_copied):
        if scheduler.objects.reads_environment:  # the controller may be the reader
            return set(scenario.options)
        meter = make_meter(scheduler.run, scheduler.objects, training=False)
        functions = [metric.function for metric in meter.metrics] if meter else []
        code = Reachable([*list_layers(env), *functions])
        names = code.texts | code.identifiers if is_copied else code.texts
        unread = {key for key in unread - known - names if not _may_have_effect(env, seed, scenario.options, key)}
    return set(scenario.options) - unread


def _may_have_effect(env: Any, seed: int, options: dict[str, Any], key: str) -> bool:
    """Play with another value, and then with the given one, as the environment may keep it."""
    value = options[key]
    other: object = None
    if isinstance(value, bool | np.bool_):
        other = not value
    elif isinstance(value, int | float | np.number):
        other = 0 * value if value else value + 1
    changed = _play_episode(env, seed, options | {key: other})
    usual = _play_episode(env, seed, options)
    return changed is None or not are_same(changed, usual)


def _play_episode(env: Any, seed: int, options: dict[str, Any]) -> list[object] | None:
    """Return all that random actions bring; None if it fails, or takes too long."""
    deadline = time.monotonic() + PLAY_SECONDS
    course: list[object] = []
    with suppress(*USER_ERRORS), keep_global_generators():
        for step in play_randomly(env, seed, options):
            if time.monotonic() > deadline:
                return None
            course.append(copy_argument(step))
        return course
    return None
