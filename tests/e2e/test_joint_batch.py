"""Synchronous workers equal one worker with their whole batch, also after one of them was replaced."""

from __future__ import annotations

import json
import os
import signal
from pathlib import Path
from types import SimpleNamespace
from typing import Any

import numpy as np
import pytest
from harness import Live, resume, train
from simulators import Drift

import slipstream as ss
from slipstream.exploration.interface import ActionSelector
from slipstream.store import checkpoint, recording
from slipstream.workers.updates.gradients import Gradients

ALGO = {"rollout_steps": 32, "epochs": 3, "minibatches": 4, "optimizer": "sgd", "learning_rate": 0.1}


@pytest.fixture
def same_experience(monkeypatch: pytest.MonkeyPatch) -> None:
    """Noise is a function of the state, and a minibatch is a span of time, whoever has the environment."""
    begin, in_order = Gradients.begin, SimpleNamespace(permutation=np.arange)
    monkeypatch.setattr(ActionSelector, "select", lambda _, t, params, obs, *rest: params[:, :1] + obs[:, 1:] / 2)
    monkeypatch.setattr(Gradients, "begin", lambda self, rollout, finite, _: begin(self, rollout, finite, in_order))


def trained(place: Path, workers: int, **options: Any) -> tuple[np.ndarray, int]:
    settings = {"algorithm": "ppo", "update": "sync", "algo": ALGO, "backend": "thread", "show": "none"} | options
    done = ss.train(Drift, run=place, workers=workers, copies=4 // workers, total_steps=384, waits=False, **settings)
    return checkpoint.load_newest(place).arrays["weights"], done.updates


@pytest.mark.slow
@pytest.mark.usefixtures("same_experience")
@pytest.mark.parametrize(
    "options",
    [
        {},
        {"kernels": False},
        {"algo": ALGO | {"normalize_over": "rollout", "magnet": 0.3}},
        {"algo": ALGO | {"target_kl": 0.002}},
        {"algorithm": "a3c", "algo": {"rollout_steps": 8, "optimizer": "sgd"}, "unit_invariant": False},
    ],
    ids=["ppo", "torch", "over the rollout", "target_kl", "a2c"],
)
def test_four_workers_equal_one(options: dict[str, Any], tmp_path: Path) -> None:
    one, updates = trained(tmp_path / "one", 1, **options)
    four, as_many = trained(tmp_path / "four", 4, **options)
    assert as_many == updates
    assert (updates < 36) == ("target_kl" in options.get("algo", ()) or "algorithm" in options)
    np.testing.assert_allclose(four, one, atol=2e-5)
    if not options:  # the comparison can fail: each worker by itself
        assert np.abs(trained(tmp_path / "apart", 4, update="lock")[0] - one).max() > 1e-2
        served = {"update": "server", "rule": {"quorum": 4, "max_staleness": 0}}
        np.testing.assert_allclose(trained(tmp_path / "served", 4, **served)[0], one, atol=2e-5)


@pytest.mark.guarantee
@pytest.mark.slow
def test_a_replaced_worker_joins_at_the_next_batch_and_the_run_is_replayed(tmp_path: Path) -> None:
    def script(live: Live) -> bool:
        for _ in range(2):
            live.steps_reach(live.steps + 400)
            os.kill(pid := live.worker(1), signal.SIGKILL)
            live.worker(1, but=pid)
        live.steps_reach(live.steps + 3000)
        return True

    options = {"algorithm": "ppo", "update": "sync", "workers": 2, "copies": 2, "algo": {"rollout_steps": 32}}
    run = train(tmp_path / "r", script, env=Drift, total_steps=10**6, env_kwargs={"length": 20}, **options)
    assert run.summary["restarts"] == 2
    entries = recording.read(tmp_path / "r" / "schedule.bin")
    collected = entries[entries["fingerprint"] != 0]
    first, second = (set(collected["tick"][collected["worker"] == w].tolist()) for w in (0, 1))
    assert second <= first
    assert entries["incarnation"].max() == 2
    assert resume(tmp_path / "r", total_steps=run.state["steps"] + 300, workers=3, algo={"epochs": 12}).error is None
    assert ss.replay(tmp_path / "r").identical
    assert json.loads((tmp_path / "r" / "summary.json").read_text())["workers"] == 3
