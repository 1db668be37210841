"""What benchmarks/ calls of the library by itself, outside a run, is still there and works."""

from __future__ import annotations

import importlib
import os
import pkgutil

import numpy as np
import pytest

import benchmarks
from benchmarks.common import throughput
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


def test_board_games() -> None:
    pytest.importorskip("pyspiel")
    from benchmarks.versus import boards

    assert boards.gradients(0.02) > 0
    assert boards.acting(0.02) > 0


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
