"""Simulators behind a Gymnasium wrapper: the workers run the user's program, and survive crashes and slow steps."""

from __future__ import annotations

import importlib
import json
import os
import random
import signal
import sqlite3
import subprocess
import sys
import time
from functools import partial
from pathlib import Path
from typing import Any

import gymnasium as gym
import numpy as np
import psutil
import pytest

import slipstream as ss
from slipstream.envs.core import failures

ZERO, MODULE_RNG = np.zeros(1, np.float32), np.random.default_rng(0)
ONE: dict[str, Any] = {"workers": 1, "total_steps": 400, "show": "none"}


def scripted(step: Any, init: Any = lambda self: None, close: Any = lambda self: None) -> type:
    class Scripted(gym.Env):
        observation_space, action_space = gym.spaces.Box(0, 1), gym.spaces.Discrete(2)

        def __init__(self) -> None:
            self.steps, self.own = 0, init(self)

        def reset(self, *, seed: Any = None, options: Any = None) -> Any:
            return ZERO, {}

        def step(self, action: Any) -> Any:
            self.steps += 1
            return ZERO, float(action), True, False, (step(self) or {}) | {"module": MODULE_RNG.random()}

        def close(self) -> None:
            close(self)

    return Scripted


@pytest.mark.slow
def test_no_two_environments_sample_the_same_numbers(tmp_path: Path) -> None:
    def sample(env: Any) -> dict[str, float]:
        return {"numpy": np.random.rand(), "python": random.random(), "own": env.own["rng"].random()}  # noqa: NPY002

    def numbers(seed: int, name: str) -> list[float]:
        seen: list[float] = []
        env, options = scripted(sample, lambda _: {"rng": np.random.default_rng(1)})(), ONE | {"workers": 2}
        ss.train(
            env,
            seed=seed,
            run=tmp_path / name,
            update="sync",
            keep_open=False,  # the time of opening decides this option, which changes the numbers
            on_episode=lambda _, e: seen.extend(e.info.values()),
            **options,
        )
        return sorted(seen)

    first, other = numbers(0, "a"), numbers(1, "b")
    assert len({*first, *other}) == len(first + other) > 3_000
    assert numbers(0, "c") == first


SHOP = """
import os
import gymnasium as gym
import shop_settings
PRICE, PID, TABLE, started = 1, os.getpid(), {"fee": 0}, False
class Shop(gym.Env):
    observation_space = action_space = gym.spaces.Discrete(2)
    bonus = 0
    def reset(self, *, seed=None, options=None):
        global started
        started = True
        os.chdir("/")
        return 0, {}
    def step(self, action, table=TABLE):
        assert PID == os.getpid()
        return 0, PRICE + self.bonus + table["fee"] + shop_settings.tax, True, False, {}
"""


@pytest.mark.slow
def test_the_workers_have_the_settings_of_the_script(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    (tmp_path / "my_shop.py").write_text(SHOP)
    (tmp_path / "shop_settings.py").write_text("tax = 0")
    monkeypatch.syspath_prepend(tmp_path)
    monkeypatch.chdir(tmp_path)
    shop: Any = importlib.import_module("my_shop")
    shop.PRICE, shop.Shop.bonus, shop.TABLE["fee"], shop.shop_settings.tax = 5, 10, 100, 1_000
    assert ss.train(lambda: shop.Shop(), run="run", **ONE).mean_return == 1_115
    assert ss.train("my_shop:Shop", run="named", **ONE).mean_return == 1_115
    shop.PRICE = 6
    assert ss.resume("named", total_steps=2_000, show="none").mean_return == 1_116


def test_failures_are_limited_as_a_rate_and_retries_wait(monkeypatch: pytest.MonkeyPatch) -> None:
    slept: list[float] = []
    monkeypatch.setattr(failures.time, "sleep", slept.append)
    bug, flaky = failures.EnvFailures(), failures.EnvFailures()
    assert [bug.absorb_failure(KeyError(), 2) for _ in range(3)] == [True, True, False]
    for _ in range(100):
        flaky.steps += 1_000
        assert flaky.absorb_failure(ConnectionError(), 2)
    assert not slept
    while flaky.absorb_failure(ConnectionError(), 20):
        pass
    assert 30 < sum(slept) < 60


@pytest.mark.trains
def test_subprocesses_end_with_a_crashed_worker_and_a_stop_closes_within_a_step(tmp_path: Path) -> None:
    def start(env: Any) -> Any:
        program = subprocess.Popen(["sleep", "100"])
        (tmp_path / f"{program.pid}.pid").touch()
        return program

    def step(env: Any) -> None:
        if not (tmp_path / "run" / "schedule.bin").exists():  # random play
            return
        if env.steps == 30 and not (tmp_path / "crashed").exists():
            (tmp_path / "crashed").touch()
            os._exit(3)
        if env.steps == 30:
            (tmp_path / "stuck").touch()
            time.sleep(100)

    def close(env: Any) -> None:
        env.own.kill()
        (tmp_path / f"{env.own.pid}.pid").unlink()

    run = ss.start(scripted(step, start, close), run=tmp_path / "run", copies=2, limits={"stop_seconds": 0.5}, **ONE)
    while run.running and not (tmp_path / "stuck").exists():
        time.sleep(0.01)
    assert run.stop().summary["restarts"] == 1
    unclosed = [int(file.stem) for file in tmp_path.glob("*.pid")]
    assert [psutil.pid_exists(pid) for pid in unclosed] == [False, False]


@pytest.mark.slow
def test_only_a_single_step_can_hang(tmp_path: Path) -> None:
    env, limits = scripted(lambda _: time.sleep(0.15)), {"hang_seconds": 1.5, "max_restarts": 0}
    options = ONE | {"total_steps": 12, "copies": 12, "waits": False, "algo": {"rollout_steps": 1}}
    assert ss.train(env, run=tmp_path, limits=limits, **options).steps == 12


@pytest.mark.trains
def test_errors_name_the_way_to_a_debugger_and_to_the_right_thread(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.delenv("PYTHONBREAKPOINT", raising=False)  # Ray sets it
    with pytest.raises(ss.ConfigError, match="backend='thread'"):
        ss.train(scripted(lambda _: breakpoint()), run=tmp_path / "a", **ONE)
    tied = scripted(lambda env: env.own.rollback(), lambda _: sqlite3.connect(":memory:"))
    with pytest.raises(ss.RunFailed, match="give its class"):
        ss.train(tied(), run=tmp_path / "b", **ONE)


@pytest.mark.slow
def test_a_thread_may_rest_at_a_breakpoint(tmp_path: Path) -> None:
    script = """
import gymnasium as gym, slipstream as ss
class Mine(gym.Wrapper):
    calls = 0
    def step(self, action):
        Mine.calls += 1
        if Mine.calls == 300: breakpoint()
        return self.env.step(action)
make = lambda: Mine(gym.make("CartPole-v1"))
ss.train(make, total_steps=400, backend="thread", workers=1, limits={"hang_seconds": 2})
"""
    typed = "p Mine.calls + 12045\nimport time; time.sleep(2.5)\nc\n"
    done = subprocess.run([sys.executable, "-c", script], input=typed, cwd=tmp_path, capture_output=True, text=True)
    assert (done.returncode, "12345" in done.stdout) == (0, True), done.stderr


@pytest.mark.trains
@pytest.mark.exhaustive(keep=1)
@pytest.mark.parametrize("kind", ["factory", "sync", "async"])
def test_a_vectorized_environment_trains(kind: str, tmp_path: Path) -> None:
    singles = [scripted(lambda _: None)] * 3
    make = partial(gym.vector.SyncVectorEnv, singles, autoreset_mode="SameStep")
    env = {"factory": lambda: make, "sync": make, "async": lambda: gym.vector.AsyncVectorEnv(singles)}[kind]()
    run = ss.train(env, total_steps=1_500, run=tmp_path / "run", show="none")
    assert ss.evaluate(run, 5).returns == [1] * 5
    with pytest.raises(ss.ConfigError, match="copies: 4"):
        ss.train(env, copies=4, run=tmp_path / "other")
    getattr(env, "close", lambda: None)()


@pytest.mark.slow
def test_a_batch_system_checkpoints_and_requeues_an_endless_episode(tmp_path: Path) -> None:
    def train(steps: int, *more: str, **variables: str) -> subprocess.Popen[str]:
        command = (
            f"-m slipstream train Pendulum-v1 --workers 1 --run run --total-steps {steps} --watch.checkpoint-every 0"
        )
        endless = ["--env-kwargs", "{max_episode_steps: 1000000000}"]
        options: Any = {"cwd": tmp_path, "stdout": subprocess.PIPE, "text": True, "start_new_session": True}
        options["preexec_fn"] = lambda: signal.signal(signal.SIGHUP, signal.SIG_DFL)  # the tests may run under nohup
        variables = os.environ | variables | {"SLIPSTREAM_STANDBY": "0"}
        return subprocess.Popen([sys.executable, *command.split(), *endless, *more], env=variables, **options)

    with train(10**9, "--resume") as job:
        try:
            assert any("a step)" in line for line in job.stdout)
            os.killpg(job.pid, signal.SIGUSR1)
            while job.poll() is None and not list(tmp_path.glob("run/checkpoints/0*")):
                time.sleep(0.02)
        finally:
            os.killpg(job.pid, signal.SIGHUP)
        assert job.wait(30) == 129
    summary = json.loads((tmp_path / "run" / "summary.json").read_text())
    assert summary["restarts"] == 0
    assert "resuming at step" in train(summary["steps"] + 1, SLURM_RESTART_COUNT="1").communicate()[0]
    (done := train(summary["steps"] + 1, "--resume")).communicate()
    assert done.returncode == 0
