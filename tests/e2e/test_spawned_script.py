"""A script that trains its seeds in processes of `multiprocessing`, which give the script another name."""

from __future__ import annotations

import subprocess
import sys
from pathlib import Path

import pytest

SCRIPT = """
import multiprocessing

from gymnasium.envs.classic_control import CartPoleEnv

import slipstream as ss

class Cart(CartPoleEnv):
    pass

def push(obs):
    return 1

def read_mass(env):
    return env.unwrapped.masscart

def train(seed):
    options = {"against": push, "metrics": {"mass": read_mass}, "time_limit": 20, "backend": "process"}
    run = ss.train(Cart, total_steps=1_000, seed=seed, run="run", show="none", **options)
    return run.verdict.metrics["mass"].other_mean

if __name__ == "__main__":
    with multiprocessing.get_context("spawn").Pool(1) as pool:
        print(pool.map(train, [0]))
"""


@pytest.mark.slow
def test_its_environment_controller_and_metric_reach_the_workers(tmp_path: Path) -> None:
    (tmp_path / "seeds.py").write_text(SCRIPT)
    done = subprocess.run([sys.executable, "seeds.py"], cwd=tmp_path, capture_output=True, text=True, timeout=120)
    assert done.stdout.strip() == "[1.0]", done.stderr
