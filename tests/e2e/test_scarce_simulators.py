"""Simulators that are few, slow to open or share a clock, and machines that are in the way of a time budget."""

from __future__ import annotations

import errno
import importlib
import os
import sys
from dataclasses import replace
from pathlib import Path
from typing import Any

import gymnasium as gym
import numpy as np
import pytest

import slipstream as ss
from slipstream.config.env_indices import count_open_envs
from slipstream.config.facts import Access, Facts, Machine
from slipstream.config.request import read_request
from slipstream.envs.identity import module_state
from slipstream.planning.resolver import resolve
from slipstream.system.locks import lock_file
from slipstream.training.race.budget import describe_reach

LICENCES = 6
CHEAP = {"waits": False, "step_cost": "cheap", "show": "none"}


class Tank(gym.Env):
    observation_space = gym.spaces.Box(-20, 20, (2,), np.float32)
    action_space = gym.spaces.Box(-1, 1, (1,), np.float32)

    def reset(self, *, seed: int | None = None, options: Any = None) -> Any:
        super().reset(seed=seed)
        self.level, self.target = self.np_random.uniform(-1, 1, 2)
        self.time = 0
        return np.float32([self.level, self.target]), {}

    def step(self, action: Any) -> Any:
        self.level += 0.3 * float(action[0])
        self.time += 1
        return np.float32([self.level, self.target]), -abs(self.level - self.target), False, self.time == 20, {}


class Licensed(Tank):
    """Each copy holds one of the lock files in a folder, and a refusal leaves a file there."""

    def __init__(self, folder: str, licences: int = LICENCES) -> None:
        for number in range(licences):
            self.licence = os.open(Path(folder, f"licence-{number}"), os.O_CREAT | os.O_RDWR)
            try:
                lock_file(self.licence, wait=False)
                return
            except BlockingIOError:
                os.close(self.licence)
        Path(folder, "refused").touch()
        raise RuntimeError("no licence is free")

    def close(self) -> None:
        os.close(self.licence)


def follow_target(obs: np.ndarray) -> np.ndarray:
    return np.clip(obs[1:] - obs[:1], -1, 1)


def plan(facts: Facts, cores: int, **options: Any) -> ss.Run:
    request = read_request("tank.py:Tank", options, None, True)
    return resolve(request, Access(), facts, Machine(cores, "", lambda _: True)).run


@pytest.mark.parametrize("cores", [1, 2, 8, 64])
@pytest.mark.parametrize("most", [1, 3, 20])
@pytest.mark.parametrize(
    "options",
    [
        {},
        {"waits": True},
        {"algorithm": "cmaes"},
        {"algorithm": "a3c"},
        {"algorithm": "sac", "replay.hindsight": "none"},
    ],
)
@pytest.mark.heavy
def test_a_plan_keeps_to_max_envs(cores: int, most: int, options: dict[str, Any]) -> None:
    facts = Facts("gaussian", dimensions=1, step_seconds=1e-4, length=20)
    assert count_open_envs(plan(facts, cores, max_envs=most, **options)) <= most


def test_a_plan_opens_only_the_copies_that_its_time_allows() -> None:
    facts = Facts("gaussian", dimensions=1, step_seconds=1e-4, length=20, costly_copies=True, copy_seconds=1.0)
    copies = [plan(facts, 2, time_budget=seconds, keep_open=True).copies for seconds in (15, 60, 3_600)]
    assert copies == [1, 2, plan(replace(facts, copy_seconds=0.0), 2, time_budget=3_600).copies]
    assert plan(facts, 2, time_budget=60).copies == 1  # each time slice opens its own


def test_a_budget_says_what_its_time_buys() -> None:
    def describe(step_seconds: float) -> str:
        facts = Facts("gaussian", dimensions=1, step_seconds=step_seconds, length=300)
        request = read_request("tank.py:Tank", {"time_budget": 60}, None, True)
        return describe_reach(resolve(request, Access(), facts, Machine(2, "", lambda _: True)), 60)

    assert "10 ms, so this budget allows at most about 12,000 steps, or 40 episodes" in describe(0.01)
    assert not describe(1e-5)


def test_a_search_takes_few_indices() -> None:
    facts = Facts("gaussian", dimensions=1, step_seconds=1e-4, length=20, costly_copies=True, takes_index=True)
    assert plan(facts, 2, algorithm="cmaes").copies <= ss.Run.copies


def test_more_workers_and_copies_than_max_envs_are_refused(tmp_path: Path) -> None:
    with pytest.raises(ss.ConfigError, match="max_envs: 4 is fewer than the 6 environments"):
        ss.train("CartPole-v1", workers=2, copies=3, max_envs=4, run=tmp_path / "run")


@pytest.mark.slow
@pytest.mark.parametrize(
    "options",
    [
        {"total_steps": 6_000, "evaluate_every": 1_000},
        {"total_steps": 4_000, "algorithm": "cmaes"},
        {"total_steps": 4_000, "init": follow_target},
        {"total_steps": 4_000, "population": 2},
        {"total_steps": 2_000, "max_envs": 1},
        {"time_budget": 15},
    ],
    ids=lambda options: list(options)[-1],
)
def test_nothing_opens_more_than_max_envs(options: dict[str, Any], tmp_path: Path) -> None:
    options = {"max_envs": LICENCES} | options
    arguments = {"folder": str(tmp_path), "licences": options["max_envs"]}
    run = ss.train(Licensed, env_kwargs=arguments, run=tmp_path / "run", **CHEAP, **options)
    assert ss.evaluate(run, 20).episodes == 20
    ss.export(run, "numpy")
    assert not (tmp_path / "refused").exists()


@pytest.mark.trains
def test_a_copy_that_cannot_be_opened_names_the_option(tmp_path: Path) -> None:
    with pytest.raises(ss.RunFailed, match=r"no licence is free.*max_envs"):
        ss.train(Licensed, env_kwargs={"folder": str(tmp_path)}, workers=1, copies=64, run=tmp_path / "run", **CHEAP)


class Clocked(Tank):
    """The hour that ends an episode is not observed; it is kept in the class, or in the object."""

    hour = 0

    def __init__(self, is_shared: bool) -> None:
        self.clock: Any = Clocked if is_shared else self

    def reset(self, *, seed: int | None = None, options: Any = None) -> Any:
        self.clock.hour = 0
        return super().reset(seed=seed)

    def step(self, action: Any) -> Any:
        self.clock.hour += 1
        return *super().step(action)[:3], self.clock.hour >= 60, {}


@pytest.mark.slow
@pytest.mark.parametrize("is_shared", [False, True])
@pytest.mark.heavy
def test_copies_that_share_only_their_clock(is_shared: bool) -> None:
    found = ss.check_env(Clocked, env_kwargs={"is_shared": is_shared}, waits=False, step_cost="cheap")
    assert ("changes the episode lengths" in str(found)) == is_shared


class Unstable(Tank):
    def step(self, action: Any) -> Any:
        self.level *= 10
        return super().step(action)


@pytest.mark.parametrize(("env", "diverges"), [(Tank, False), (Unstable, True)])
@pytest.mark.heavy
def test_check_names_a_plant_that_diverges(env: Any, diverges: bool) -> None:
    assert ("the plant diverges" in str(ss.check_env(env))) == diverges


class GlobalNoise(Tank):
    def reset(self, *, seed: int | None = None, options: Any = None) -> Any:
        np.random.seed(seed)  # noqa: NPY002
        return super().reset(seed=seed)

    def step(self, action: Any) -> Any:
        return super().step(action + np.random.normal())  # noqa: NPY002


@pytest.mark.parametrize(("env", "has_seed"), [(Tank, True), (GlobalNoise, False)])
def test_the_worst_episode_has_a_seed_only_if_that_repeats_it(env: Any, has_seed: bool) -> None:
    assert (ss.evaluate(follow_target, 8, env=env, copies=4).worst_seed is not None) == has_seed


@pytest.mark.slow
@pytest.mark.parametrize("options", [{"time_budget": 30}, {"population": 2}], ids=["budget", "population"])
def test_a_share_that_refuses_modes_and_times(
    options: dict[str, Any], tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    def refuse(path: Any, *_: Any, **__: Any) -> None:
        raise PermissionError(errno.EPERM, os.strerror(errno.EPERM), str(path))

    monkeypatch.setattr(os, "chmod", refuse)
    monkeypatch.setattr(os, "utime", refuse)
    run = ss.train("CartPole-v1", total_steps=3_000, verdict=False, run=tmp_path / "run", show="none", **options)
    assert ss.load(run).steps >= 3_000


@pytest.mark.parametrize("is_installed", [False, True])
def test_a_package_in_any_folder_is_not_the_users(
    is_installed: bool, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    (tmp_path / "vendor_plant").mkdir()
    (tmp_path / "vendor_plant/__init__.py").write_text("cache = 1\nGAIN = 2\nclass Plant:\n    def step(self): ...\n")
    if is_installed:
        (tmp_path / "vendor_plant-1.dist-info").mkdir()
        (tmp_path / "vendor_plant-1.dist-info/RECORD").write_text("vendor_plant/__init__.py,,\n")
    monkeypatch.syspath_prepend(tmp_path)
    try:
        captured = module_state.capture(importlib.import_module("vendor_plant").Plant)
    finally:
        del sys.modules["vendor_plant"]
    assert {name for _, _, name in captured.values} == ({"GAIN"} if is_installed else {"GAIN", "cache"})


def test_an_agent_refuses_max_envs(tmp_path: Path) -> None:
    with pytest.raises(ss.ConfigError, match=r"max_envs.*the program decides"):
        ss.Agent(Tank.observation_space, Tank.action_space, max_envs=2, run=tmp_path / "run")
