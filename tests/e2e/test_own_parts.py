"""What users bring: environments that a script or notebook registers; algorithms, rules and samplers by path."""

from __future__ import annotations

import json
import subprocess
import sys
from pathlib import Path

import pytest
from harness import command, environment

import slipstream as ss
from slipstream.cli import main as cli
from slipstream.config.files import load_config

MINE = """
import gymnasium as gym
import numpy as np

class Mine(gym.Env):
    observation_space = gym.spaces.Box(-1, 1, (2,), np.float32)
    action_space = gym.spaces.Discrete(2)

    def reset(self, *, seed=None, options=None):
        super().reset(seed=seed)
        self.time = 0
        return self.look(), {}

    def look(self):
        self.right = int(self.np_random.integers(2))
        return np.array([self.right, self.time / 5], np.float32)

    def step(self, action):
        good, self.time = action == self.right, self.time + 1
        return self.look(), np.array([float(good)]), self.time == 5, False, {"is_success": bool(good), "cost": 2.0}

gym.register("Mine-v0", entry_point=Mine)
"""
USE = """
import slipstream as ss
run = ss.train("Mine-v0", total_steps=3_000, workers=2, run="r", show="none")
result = ss.evaluate(run, episodes=10)
assert result.length == 5 and result.success_rate is not None
assert ss.replay(run).identical
again = ss.resume(run, total_steps=4_000, show="none")
assert again.steps >= 4_000
print("all done")
"""


def metrics(run: Path) -> dict[str, object]:
    """All that the lines of a run's metrics have, the last first."""
    found: dict[str, object] = {}
    for line in (run / "metrics.jsonl").read_text().splitlines():
        found |= json.loads(line)
    return found


@pytest.mark.slow
def test_an_environment_registered_in_a_script(tmp_path: Path) -> None:
    (tmp_path / "script.py").write_text(MINE + USE)
    done = subprocess.run(
        [sys.executable, "script.py"], cwd=tmp_path, env=environment(), capture_output=True, text=True, timeout=200
    )
    assert done.stdout.strip().endswith("all done"), done.stdout + done.stderr
    seen = metrics(tmp_path / "r")
    assert seen["info_cost"] == 2.0
    assert 0 <= seen["success_rate"] <= 1  # type: ignore[operator]

    refused = command("eval", "r", "--episodes", 5, cwd=tmp_path)  # a class of __main__: nothing could import it
    assert refused.code == 2, refused
    assert len(refused.err.splitlines()) == 1
    assert "--env" in refused.err
    said = 'self.time = 0; print("a new episode"); import os; os.write(1, b"beneath Python")'
    (tmp_path / "mine.py").write_text(MINE.replace("self.time = 0", said, 1))
    given = command("eval", "r", "--episodes", 5, "--env", "mine.py:Mine", "--json", cwd=tmp_path)
    assert given.code == 0, given
    assert given.json["success_rate"] is not None, "nothing else is on standard output"
    assert "a new episode" in given.err


@pytest.mark.slow
def test_an_environment_registered_in_a_notebook(tmp_path: Path) -> None:
    nbformat = pytest.importorskip("nbformat")
    client = pytest.importorskip("nbclient")
    cells = [nbformat.v4.new_code_cell(c) for c in (MINE, USE)]
    notebook = nbformat.v4.new_notebook(cells=cells)
    client.NotebookClient(notebook, timeout=200, resources={"metadata": {"path": str(tmp_path)}}).execute()
    said = "".join(o.get("text", "") for o in notebook.cells[1].outputs)
    assert "all done" in said


LEFT_BEHIND = """
import sys, threading, types
import gymnasium as gym
import slipstream as ss

gone = types.ModuleType("gone")
sys.modules["gone"] = gone
exec("class Gone: pass", vars(gone))
gym.register("Gone-v0", entry_point=gone.Gone)
lock = threading.Lock()
gym.register("Locked-v0", entry_point=lambda: lock)
assert ss.train("CartPole-v1", total_steps=500, workers=1, run="r", show="none").steps >= 500
try:
    ss.train("Gone-v0", total_steps=500, workers=1, run="s", show="none")
except ss.SlipstreamError as e:
    print(e)
"""


@pytest.mark.slow
def test_what_cannot_reach_the_workers_costs_other_runs_nothing(tmp_path: Path) -> None:
    (tmp_path / "script.py").write_text(LEFT_BEHIND)
    done = subprocess.run(
        [sys.executable, "script.py"], cwd=tmp_path, env=environment(), capture_output=True, text=True, timeout=200
    )
    assert done.returncode == 0, done.stderr
    assert "other processes cannot import" in done.stdout, done.stdout


ALGORITHM = '''
"""A3C whose loss has one more term."""
from slipstream.algos import a3c
from slipstream.algos.a3c import Hyperparameters

def loss(hyper, policy, rollout, steps, horizon):
    total, terms = a3c.loss(hyper, policy, rollout, steps, horizon)
    return total, {**terms, "of_mine": 7.0}
'''
REPLAYED = '''
"""DQN under another name, without hyper-parameters that only DQN has."""
from dataclasses import dataclass
from slipstream.algos import dqn
from slipstream.algos.dqn import explore, target_update

SPLIT = REPLAY = True

@dataclass(frozen=True)
class Hyperparameters:
    """Few."""
    rollout_steps: int = 4
    gamma: float = 0.99
    optimizer: str = "adam"
    epsilon: float = 1e-5
    rmsprop_decay: float = 0.99
    max_gradient_norm: float = 10.0
    learning_rate: float = 1e-3

def explore(hyper, steps, horizon, copies, total):
    return dqn.explore(dqn.Hyperparameters(), steps, horizon, copies, total)

def target_update(hyper, since):
    return float(since >= 50)

def loss(hyper, policy, batch, steps, horizon, target):
    return dqn.loss(dqn.Hyperparameters(gamma=hyper.gamma), policy, batch, steps, horizon, target)
'''
SAMPLER = '''
"""Uniform, of mine."""
from slipstream.experience.replay_buffer.samplers.uniform import Sampler
'''
RULE = '''
"""The rule `lock`, of mine."""
from slipstream.rules.lock import Rule
'''
COMPRESSION = '''
"""float16, of mine."""
from slipstream.rules.compression.float16 import parse
'''


@pytest.mark.guarantee
@pytest.mark.trains
def test_an_algorithm_of_a_file_from_training_to_replay(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    """Also where later commands are given elsewhere."""
    there, elsewhere = tmp_path / "there", tmp_path / "elsewhere"
    there.mkdir()
    elsewhere.mkdir()
    (there / "mine.py").write_text(ALGORITHM)
    (there / "rule.py").write_text(RULE)
    run = tmp_path / "r"
    options = ("--algorithm", "./mine.py", "--update", "./rule.py", "--workers", 2, "--total-steps", 1_000)
    done = command("train", "CartPole-v1", *options, "--run", run, "--json", cwd=there)
    assert done.code == 0, done.err
    assert load_config(run / "config.yaml").algorithm == str(there / "mine.py")
    assert metrics(run)["of_mine"] == 7.0
    done = command("replay", run, "--json", cwd=elsewhere)
    assert done.code == 0, done.err
    monkeypatch.chdir(elsewhere)
    for words in (("eval", str(run), "--episodes", "3"), ("export", str(run), "--format", "numpy")):
        assert cli.run([*words, "--json"]) == 0
    assert ss.resume(run, total_steps=2_000, show="none").steps >= 2_000


@pytest.mark.slow
def test_custom_sampler_and_compression_from_files(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.chdir(tmp_path)
    for name, text in (("few", REPLAYED), ("even", SAMPLER), ("half", COMPRESSION)):
        Path(f"{name}.py").write_text(text)
    run = ss.train(
        "CartPole-v1",
        algorithm="./few.py",
        replay={"kind": "./even.py", "start": 200},
        workers=1,
        total_steps=2_000,
        run="r",
        show="none",
        backend="thread",
    )
    assert run.updates > 0
    assert ss.replay(run).identical
    run = ss.train(
        "CartPole-v1",
        update="server",
        compress="./half.py",
        workers=1,
        total_steps=2_000,
        run="s",
        show="none",
        backend="thread",
    )
    assert ss.replay(run).identical


def test_what_a_file_lacks_is_named(tmp_path: Path) -> None:
    (tmp_path / "mine.py").write_text('"""Empty."""\n')
    done = command("train", "CartPole-v1", "--algorithm", tmp_path / "mine.py")
    assert done.code == 2
    assert len(done.err.splitlines()) == 1
    assert "`loss(hyper, policy, rollout, steps, horizon)`" in done.err
