"""What benchmarks/ calls of the library by itself, outside a run, is still there and works."""

from __future__ import annotations

import importlib
import json
import os
import pkgutil
from typing import Any

import numpy as np
import pytest

import benchmarks
from benchmarks.common import throughput
from benchmarks.learning import capabilities
from benchmarks.learning.demanding import scoring
from benchmarks.micro import replay_buffer
from slipstream.watch.budget import sum_phase_seconds


def test_replay_buffer_benchmark() -> None:
    table = replay_buffer.Table(1, 64)
    for _ in range(4):
        table.insert()
        table.draw()
    assert table.recall.sampler.size > 0
    assert (table.recall.rollout.error != 0).any()  # a batch was drawn, and judged
    table.close()


@pytest.mark.parametrize("algorithm", ["ppo", "impala"])
def test_costs_of_a_step(algorithm: str) -> None:
    found = throughput.parts(("--algo", algorithm), "CartPole-v1", 0.02)
    assert set(found) == {"environment", "acting", "learning"}
    assert min(found.values()) > 0


def test_the_profile_has_all_times_of_all_processes_for_each_step() -> None:
    one = dict.fromkeys(sum_phase_seconds(np.zeros(512), False), 1.0)
    runs = [{"who": "ppo", "steps": 1_000, "times": [one, one]}, {"who": "appo", "error": "exit 1"}]
    *_, row = throughput.profile(runs, ["ppo", "appo"])
    name, *spent = row.strip("| ").split(" | ")
    assert (name, sum(map(float, spent))) == ("ppo", 2 * len(one))


@pytest.mark.parametrize("name", sorted(m.name for m in pkgutil.walk_packages(benchmarks.__path__, "benchmarks.")))
def test_every_benchmark_imports(name: str, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(os, "environ", os.environ.copy())  # some set variables for their processes
    try:
        importlib.import_module(name)
    except ModuleNotFoundError as e:
        if str(e.name).startswith(("benchmarks", "slipstream")):
            raise
        pytest.skip(f"needs {e.name}")
    finally:
        monkeypatch.undo()


@pytest.mark.heavy
@pytest.mark.exhaustive(keep=4)
@pytest.mark.parametrize("name", scoring.TASKS)
def test_the_classical_method_of_a_demanding_task_beats_its_naive_rule(name: str) -> None:
    def act(env: Any, obs: Any, mask: Any) -> Any:
        action = env.reference(obs)
        assert env.observation_space.contains(obs)
        assert env.action_space.contains(np.asarray(action, env.action_space.dtype)[()])
        return action

    assert scoring.play_task(name, act, episodes=40).mean() > scoring.play_rule(name, "naive", 40).mean()


@pytest.mark.parametrize("name", capabilities.TASKS)
def test_a_capability_fails_if_half_of_its_gain_is_lost(name: str, monkeypatch: pytest.MonkeyPatch) -> None:
    trained, baseline = min(json.loads(capabilities.RECORDS.read_text())[name])
    monkeypatch.setattr("sys.argv", ["capabilities", "--only", name])
    for result, fails in ((trained, False), ((trained + baseline) / 2, True), (np.nan, True)):
        monkeypatch.setitem(capabilities.TASKS, name, lambda seed, run, result=result: (result, baseline))
        with pytest.raises(SystemExit) as ended:
            capabilities.main()
        assert bool(ended.value.code) == fails
