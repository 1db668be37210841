"""Options that are changed when a run of SAC, TD3 or TQC goes on either count or are refused."""

from __future__ import annotations

import shutil
from pathlib import Path
from typing import Any

import numpy as np
import pytest
from goal_envs import Reach

import slipstream as ss
from slipstream.nets.torch_forward import make_torch_forward

pytestmark = pytest.mark.trains


@pytest.fixture(scope="module")
def trained(tmp_path_factory: pytest.TempPathFactory) -> Path:
    run = tmp_path_factory.mktemp("td3") / "run"
    ss.train(
        Reach,
        run=run,
        algorithm="td3",
        workers=1,
        total_steps=200,
        show="none",
        net={"hidden": (16, 16), "log_std": -2.0},
        replay={"batch": 16, "start": 100, "learners": 1},
        algo={"noise": 0.1, "random_steps": 0},
    )
    return run


def test_log_std_is_reported_as_unused(trained: Path) -> None:
    assert "net.log_std: -2.0 changes nothing, as algo.noise" in (trained / "log.jsonl").read_text()


def test_other_noise_and_weight_decay_count(trained: Path, tmp_path: Path) -> None:
    run = shutil.copytree(trained, tmp_path / "run")
    ss.resume(run, env=Reach, total_steps=400, algo={"noise": 0.5, "weight_decay": 50.0}, show="none")
    before, after = (ss.load(r, env=Reach).network for r in (trained, run))
    act, _ = make_torch_forward(after)
    params, _ = act(np.zeros((1, 3), np.float32), np.zeros((1, 0), np.float32), np.zeros(1, bool))
    assert np.exp(params[0, 1]) == pytest.approx(0.5)
    assert after.weights[0].norm() < before.weights[0].norm() / 4
    assert ss.replay(run, env=Reach).identical


@pytest.mark.parametrize(("name", "value"), [("critics", 3), ("layer_norm", True)])
def test_other_critics_are_rejected_and_the_run_stays_as_it_was(trained: Path, name: str, value: Any) -> None:
    before = (trained / "config.yaml").read_text()
    with pytest.raises(ss.ConfigError, match=f"algo.{name}: the run's state belongs to"):
        ss.resume(trained, env=Reach, total_steps=400, algo={name: value}, show="none")
    assert (trained / "config.yaml").read_text() == before
