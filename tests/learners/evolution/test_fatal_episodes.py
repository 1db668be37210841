"""A seed that crashes or hangs the simulator, or makes it raise, ends no search."""

from __future__ import annotations

import math
import os
import time
from pathlib import Path
from typing import Any

import gymnasium as gym
import numpy as np
import pytest

import slipstream as ss
from slipstream.learners.search.batches import BatchEpisode, EpisodeBatch, Purpose
from slipstream.learners.search.parts import BoardShape
from slipstream.learners.search.workers.dispatcher import Dispatcher

QUIET: dict[str, Any] = {"workers": 1, "show": "none", "verdict": False, "seed": 0}


class Walk(gym.Env):
    """Has a fault in one of so many seeds."""

    observation_space = gym.spaces.Box(-50, 50, (1,))
    action_space = gym.spaces.Box(-1, 1, (1,))

    def __init__(self, fault: str, seeds: int = 12) -> None:
        self.fault = fault
        self.seeds = seeds

    def reset(self, *, seed: int | None = None, options: Any = None) -> Any:
        super().reset(seed=seed)
        self.is_bad = (seed or 0) % self.seeds == 0
        if self.is_bad and self.fault == "reset":
            raise ValueError("no such weather")
        self.x = self.np_random.uniform(-1, 1, 1)
        self.age = 0
        return np.float32(self.x), {}

    def step(self, action: Any) -> Any:
        self.x = self.x + 0.3 * action
        self.age += 1
        if self.is_bad and self.age == 5:
            os._exit(139) if self.fault == "crash" else time.sleep(600)
        return np.float32(self.x), -float(self.x[0] ** 2), False, self.age == 20, {}


class Proportional:
    def __init__(self, kp: float = 0.3) -> None:
        self.kp = kp

    def __call__(self, obs: Any) -> Any:
        return np.clip(-self.kp * obs, -1, 1)


@pytest.mark.parametrize(("wave", "fatal", "failed", "deaths"), [(1, {1, 4, 7}, {1, 4, 7}, 3), (3, {4}, {3, 4, 5}, 2)])
def test_only_the_fatal_episodes_fail(wave: int, fatal: set[int], failed: set[int], deaths: int) -> None:
    shape = BoardShape(workers=1, jobs=9, main_policies=3, weights=2, inputs=1, rows=0, wave=wave)
    dispatcher = Dispatcher(shape, tick=0)
    batch = EpisodeBatch(Purpose.GENERATION, 1, np.zeros((3, 2)), np.array([7, 8, 9]))
    dispatcher.open_batch(batch, 0)
    results = dispatcher.batches[batch.identity].results
    while not results.is_complete:
        dispatcher.assign(np.ones(1))
        if fatal & {index for _, index in dispatcher.given[0]}:
            deaths -= 1
            dispatcher.recall(0)
        for identity, index in list(dispatcher.given[0]):
            dispatcher.accept(BatchEpisode(identity, index, 1.0, 1), 0)
        while dispatcher.failed:
            dispatcher.accept(dispatcher.failed.popleft())
    assert {index for index, episode in results.episodes.items() if math.isnan(episode.total)} == failed
    assert deaths == 0


@pytest.mark.slow
@pytest.mark.trains
@pytest.mark.parametrize(
    ("fault", "algorithm"),
    [
        ("crash", "cmaes"),
        ("reset", "cmaes"),
        pytest.param("crash", "lqr", marks=pytest.mark.slow),
        pytest.param("hang", "cmaes", marks=pytest.mark.slow),
    ],
)
def test_a_search_and_its_resume_survive_bad_seeds(fault: str, algorithm: str, tmp_path: Path) -> None:
    options = QUIET | {"env_kwargs": {"fault": fault}, "algorithm": algorithm, "limits": {"hang_seconds": 3}}
    run = ss.train(Walk, total_steps=3_000, run=tmp_path, **options)
    assert run.summary["environment_failures"]
    assert ss.resume(run, total_steps=run.steps + 1_000, show="none").steps >= run.steps + 1_000


@pytest.mark.trains
def test_a_simulator_that_always_crashes_ends_the_search(tmp_path: Path) -> None:
    options = QUIET | {"env_kwargs": {"fault": "crash", "seeds": 1}, "limits": {"max_restarts": 3}}
    with pytest.raises(ss.RunFailed, match="max_restarts"):
        ss.train(Walk, algorithm="cmaes", total_steps=3_000, run=tmp_path, **options)


def test_a_tuning_names_what_has_ended_its_examination(tmp_path: Path) -> None:
    with pytest.raises(ss.RunFailed, match=r"tune: the controller could not be examined.*exit code 139"):
        ss.train(Walk, env_kwargs={"fault": "crash", "seeds": 1}, base=Proportional, tune=True, run=tmp_path, **QUIET)
