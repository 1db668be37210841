"""Tries the user's scenarios before any is played, so that a fault in the test's does not wait until the verdict."""

from __future__ import annotations

import time
import weakref
from collections.abc import Generator, Iterator
from contextlib import closing
from dataclasses import replace
from functools import partial
from typing import Any

from slipstream.config.argument_values import copy_argument
from slipstream.config.scenario_lists import list_scenarios
from slipstream.envs.core.failures import Stopped
from slipstream.errors import USER_ERRORS, ConfigError, SlipstreamError, convert_exit, format_one_line, nearest
from slipstream.evaluation.scheduler import Scheduler
from slipstream.policies.policy import exists_once

MISSPELLING = 0.8  # the similarity of an unread option to one that is missed
SECONDS = 0.3  # for the scenarios of a list, beyond its first and its last
UNREAD_SECONDS = 10.0  # for those with an option that is unread so far, as `reset` may read it only in some


class _WatchedOptions(dict[str, Any]):
    """Removes each key that is read from `unread`. Any other use counts as reading all."""

    unread: set[str]
    asked: set[str]

    def __getitem__(self, key: str) -> Any:
        self.unread.discard(key)
        return super().__getitem__(key)

    def __contains__(self, key: object) -> bool:
        self.unread.discard(str(key))
        self.asked.add(str(key))
        return super().__contains__(key)

    def __iter__(self) -> Iterator[str]:
        self.unread.clear()
        return super().__iter__()

    def __getattribute__(self, name: str) -> Any:
        if name not in ("unread", "asked", "get", "pop", "__class__"):
            self.unread.clear()
        return super().__getattribute__(name)

    def get(self, key: str, default: Any = None) -> Any:
        self.unread.discard(key)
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
            f"scenarios: the environment's reset never reads the options {', '.join(unread)}, so they would change "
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
                read |= _list_read_options(vars(batch)["envs"][0], index)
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


def _list_read_options(env: Any, index: int) -> set[str]:
    scenario, seed = env.open_scenario(index)
    options = _WatchedOptions(copy_argument(scenario.options))
    options.unread = unread = set(scenario.options)
    options.asked = set()
    env.reset_with_options(seed, options)
    for key in unread:
        if near := nearest(str(key), sorted(options.asked - scenario.options.keys()), cutoff=MISSPELLING):
            raise ConfigError(f"scenarios: {scenario.name!r} has the option {key!r}, but reset asks for {near[0]!r}")
    kept = weakref.ref(options)
    del options
    return set(scenario.options) - (unread if kept() is None else set())  # a step may read what is kept
