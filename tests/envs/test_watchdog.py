"""A call of the user's code that hangs is named and ended, and nothing else is."""

from __future__ import annotations

import threading
import time
from collections.abc import Callable
from contextlib import closing, suppress
from functools import partial
from typing import Any

import gymnasium as gym
import numpy as np
import pytest

import slipstream as ss
from slipstream.config.options import Limits
from slipstream.config.run import Run
from slipstream.config.user_code.user_objects import UserObjects
from slipstream.envs.core import open_envs, watchdog
from slipstream.envs.core.watchdog import Patience, watch_calls
from slipstream.evaluation.play.jobs import run_jobs
from slipstream.evaluation.play.scheduler import Quota, Scheduler
from slipstream.evaluation.players.plain import Player
from slipstream.evaluation.protocol.scenarios import Scenarios
from slipstream.system.clock import read_clock

SHORT = Patience(0.2)


def call(function: Callable[[], object]) -> None:
    """Call it as the constructor of a simulator."""
    open_envs.make_for_row(function, 0)


def sleep_for_ever() -> None:
    time.sleep(600)


def spin_for_ever() -> None:
    while True:
        np.zeros(3).sum()


def retry_for_ever() -> None:
    while True:
        with suppress(Exception):
            threading.Event().wait()


class Stuck(gym.Env):
    """Hangs in one of its episodes."""

    observation_space = gym.spaces.Box(-1, 1, (1,))
    action_space = gym.spaces.Discrete(2)
    episodes = 0

    def __init__(self, episode: int = 3) -> None:
        self.episode = episode

    def reset(self, *, seed: int | None = None, options: Any = None) -> Any:
        super().reset(seed=seed)
        Stuck.episodes += 1
        self.age = 0
        return np.zeros(1, np.float32), {}

    def step(self, action: Any) -> Any:
        self.age += 1
        if Stuck.episodes == self.episode and self.age == 7:
            time.sleep(600)
        return np.zeros(1, np.float32), float(action), self.age == 30, False, {}


@pytest.fixture(autouse=True)
def _begin_afresh(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(Stuck, "episodes", 0)
    monkeypatch.setattr(watchdog, "GRACE_SECONDS", 0.5)


def make_scheduler(hang_seconds: float, **fields: Any) -> Scheduler:
    run = Run(env="Stuck", limits=Limits(hang_seconds=hang_seconds), backend=fields.pop("backend", "process"))
    return Scheduler(run, UserObjects(env=Stuck), Scenarios(0), 1, 1, 100, is_test=True, **fields)


@pytest.mark.parametrize("function", [sleep_for_ever, spin_for_ever, retry_for_ever])
def test_a_hang_is_named_with_its_place(function: Callable[[], None]) -> None:
    said = rf"0\.2 s \(limits.hang_seconds\): it hangs in {function.__name__} \(.*test_watchdog.py, line \d+\)"
    with pytest.raises(ss.RunFailed, match=said), watch_calls(SHORT):
        call(function)
    assert "slipstream-watchdog" not in [thread.name for thread in threading.enumerate()]


def test_a_debugger_and_a_person_at_the_keyboard_may_take_their_time(monkeypatch: pytest.MonkeyPatch) -> None:
    def interaction() -> None:
        time.sleep(0.6)

    monkeypatch.setattr("builtins.input", partial(time.sleep, 0.6))
    with watch_calls(SHORT):
        call(interaction)
        call(lambda: input())


def test_the_default_limit_only_names_a_slow_call_outside_training(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(Limits, "hang_seconds", SHORT.seconds)
    with pytest.warns(UserWarning, match="has stood in <lambda>"), watch_calls(SHORT):
        call(lambda: time.sleep(1))
    assert Patience(SHORT.seconds, is_strict=True).limit == SHORT.seconds


def test_check_names_a_hang() -> None:
    (problem,) = ss.check_env(Stuck, limits={"hang_seconds": 1}).problems
    assert problem.severity == "error"
    assert "it hangs in step (" in problem.text


@pytest.mark.heavy
@pytest.mark.parametrize("is_here", [True, False])
def test_an_episode_that_hangs_has_failed_and_the_others_count(is_here: bool) -> None:
    played = make_scheduler(1.0, is_here=is_here).play({"random": Quota(Player, 6)})
    errors = [episode.error for episode in played.episodes["random"]]
    assert len(errors) == 6
    assert ["it hangs in step (" in error for error in errors if error] == [True]


@pytest.mark.slow
@pytest.mark.heavy
@pytest.mark.quiet
def test_a_deadline_does_not_hide_a_hang() -> None:
    scheduler = make_scheduler(120.0, deadline=read_clock() + 4, backend="thread")
    with pytest.raises(ss.RunFailed, match=r"until the limit of time\): it hangs in step"):
        scheduler.play({"random": Quota(Player, 6)})


def keep_the_lock() -> Any:
    yield sum(range(10**14))


@pytest.mark.slow
def test_native_code_that_silences_the_watchdog_is_named_by_the_caller() -> None:
    def job() -> Any:
        time.sleep(0.5)
        yield from keep_the_lock()

    with (
        pytest.raises(ss.RunFailed, match="it hangs in keep_the_lock"),
        closing(run_jobs([job], patience=Patience(1.0))) as items,
    ):
        list(items)
