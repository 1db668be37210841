"""What benchmarks/ calls of the library by itself, outside a run, is still there and works."""

from __future__ import annotations

import importlib
import sys
from pathlib import Path
from types import ModuleType
from typing import Any

import numpy as np
import pytest

from slipstream.watch.budget import times

FOLDER = str(Path(__file__).parents[2] / "benchmarks")


@pytest.fixture
def benchmark(monkeypatch: pytest.MonkeyPatch) -> Any:
    """Import a file of benchmarks/ by its name; nothing of it stays."""
    before = set(sys.modules)
    monkeypatch.syspath_prepend(FOLDER)

    def load(name: str) -> ModuleType:
        return importlib.import_module(name)

    yield load
    for name in set(sys.modules) - before:
        if FOLDER in str(getattr(sys.modules[name], "__file__", "")):
            del sys.modules[name]


def test_replay(benchmark: Any) -> None:
    table = benchmark("replay").Table(1, 64)
    for _ in range(4):
        table.insert()
        table.draw()
    assert table.recall.sampler.size > 0
    assert (table.recall.rollout.error != 0).any()  # a batch was drawn, and judged
    table.close()


def test_board_games(benchmark: Any) -> None:
    pytest.importorskip("pyspiel")
    boards = benchmark("boards")
    assert boards.gradients(0.02) > 0
    assert boards.acting(0.02) > 0


@pytest.mark.parametrize("algorithm", ["ppo", "impala"])
def test_costs_of_a_step(benchmark: Any, algorithm: str) -> None:
    found = benchmark("atari").parts(("--algo", algorithm), "CartPole-v1", 0.02)
    assert set(found) == {"environment", "acting", "learning"}
    assert min(found.values()) > 0


def test_the_profile_has_all_times_of_all_processes_for_each_step(benchmark: Any) -> None:
    one = dict.fromkeys(times(np.zeros(512), False), 1.0)
    runs = [{"who": "ppo", "steps": 1_000, "times": [one, one]}, {"who": "appo", "error": "exit 1"}]
    *_, row = benchmark("atari").profile(runs, ["ppo", "appo"])
    name, *spent = row.strip("| ").split(" | ")
    assert (name, sum(map(float, spent))) == ("ppo", 2 * len(one))
