"""An exclusive environment is constructed once, is never open twice, and is closed whatever ends the call."""

from __future__ import annotations

import os
import subprocess
import sys
import threading
import time
from pathlib import Path
from types import ModuleType
from typing import Any

import gymnasium as gym
import numpy as np
import pytest
from gymnasium.envs.registration import EnvSpec

import slipstream as ss

SCRIPT = """
import gymnasium as gym
import slipstream as ss

connection = None


class Game(gym.Wrapper):
    def __init__(self):
        global connection
        connection = open("events", "a", buffering=1)
        print("open", file=connection)
        super().__init__(gym.make("CartPole-v1"))

    def step(self, action):
        connection.flush()
        return super().step(action)


gym.register("Game-v0", lambda: Game())
ss.train(ENV, exclusive=True, total_steps=600, show="none")
"""


class Device(gym.Env):
    """Writes each construction and closing to a file. The first device has its `fault` at a given step."""

    observation_space, action_space = gym.spaces.Box(0, 1, (1,)), gym.spaces.Discrete(2)

    def __init__(self, fault: str = "", fault_step: int = 0) -> None:
        self.fault, self.steps_left = "" if read_events() else fault, fault_step
        self.write("open")

    def write(self, event: str) -> None:
        with open("events", "a", encoding="utf-8") as file:
            print(event, file=file)

    def reset(self, *, seed: Any = None, options: Any = None) -> Any:
        super().reset(seed=seed)
        return self.np_random.random(1, np.float32), {}

    def step(self, action: Any) -> Any:
        self.steps_left -= 1
        if self.fault and not self.steps_left:
            {"raise": lambda: 1 / 0, "crash": lambda: os._exit(3), "hang": lambda: time.sleep(600)}[self.fault]()
        return self.np_random.random(1, np.float32), float(action), bool(self.np_random.random() < 0.2), False, {}

    def close(self) -> None:
        self.write("close")


def read_events() -> list[str]:
    return Path("events").read_text(encoding="utf-8").split() if Path("events").exists() else []


def train(env: Any = Device, **options: Any) -> ss.Result:
    return ss.train(env, **{"exclusive": True, "total_steps": 600, "run": "run", "show": "none"} | options)


@pytest.fixture(autouse=True)
def work_in_temporary_directory(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.chdir(tmp_path)


@pytest.mark.guarantee
@pytest.mark.trains
def test_each_call_constructs_the_environment_once_and_the_run_replays() -> None:
    run = train()
    assert read_events() == ["open", "close"]
    assert ss.resume(run, total_steps=run.steps + 300, show="none").steps > run.steps
    assert read_events() == ["open", "close"] * 2
    assert ss.replay(run).identical


@pytest.mark.trains
@pytest.mark.exhaustive(keep=1)
@pytest.mark.parametrize(
    ("options", "constructions"),
    [
        ({"time_budget": 60}, 1),
        ({"algorithm": "a3c"}, 1),
        ({"algorithm": "dqn"}, 1),
        ({"init": lambda obs: 1}, 1),
        ({"init": lambda obs: 1, "time_budget": 60}, 1),
        ({"keep_open": False}, 3),
        ({"evaluate_every": 300, "evaluate_episodes": 2}, None),
    ],
)
def test_it_is_never_open_twice(options: dict[str, Any], constructions: int | None) -> None:
    assert train(**options).steps >= 600
    assert read_events() == ["open", "close"] * (constructions or len(read_events()) // 2)


@pytest.mark.slow
def test_a_registered_environment_is_constructed_once(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setitem(gym.registry, "Device-v0", EnvSpec("Device-v0", Device))
    train("Device-v0")
    assert read_events() == ["open", "close"]


@pytest.mark.trains
def test_unrelated_registrations_need_not_reach_the_keeper(monkeypatch: pytest.MonkeyPatch) -> None:
    module = ModuleType("not_importable")
    exec("class Lost: pass", vars(module))
    monkeypatch.setitem(sys.modules, module.__name__, module)
    for spec in EnvSpec("Lost-v0", module.Lost), EnvSpec("Locked-v0", Device, kwargs={"lock": threading.Lock()}):
        monkeypatch.setitem(gym.registry, spec.id, spec)
    train()
    assert read_events() == ["open", "close"]


@pytest.mark.slow
@pytest.mark.parametrize("env", ["Game", pytest.param("'Game-v0'", marks=pytest.mark.slow)])
def test_a_script_keeps_the_globals_that_its_constructor_has_set(env: str) -> None:
    subprocess.run([sys.executable, "-c", SCRIPT.replace("ENV", env)], check=True, timeout=120)
    assert read_events() == ["open"]


@pytest.mark.slow
@pytest.mark.parametrize("fault_step", [5, 200], ids=["random play", "training"])
@pytest.mark.parametrize("fault", ["raise", "crash", "hang"])
def test_a_failed_environment_is_constructed_again(fault: str, fault_step: int) -> None:
    run = train(env_kwargs={"fault": fault, "fault_step": fault_step}, limits={"hang_seconds": 3})
    assert run.steps >= 600
    assert read_events() == ["open", *["close"] * (fault == "raise"), "open", "close"]


def test_a_refusal_after_random_play_closes_the_environment() -> None:
    Path("run").write_text("a file of the user's", encoding="utf-8")
    with pytest.raises(ss.ConfigError, match="run"):
        train()
    assert read_events() == ["open", "close"]
