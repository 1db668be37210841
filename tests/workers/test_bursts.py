"""Bursts make the updates, the record and the counters of the Python path."""

from __future__ import annotations

import json
import time
from pathlib import Path
from typing import Any

import numpy as np
import pytest
from kernels import needs_kernels

import slipstream as ss
from slipstream.experience.replay_buffer.batches import ReplayBatches
from slipstream.store import recording
from slipstream.training.session.reporting import Reporting
from slipstream.workers.updates import bursts

pytestmark = needs_kernels
SMALL: dict[str, Any] = {
    "backend": "thread",
    "show": "none",
    "net": {"hidden": [16, 16]},
    "watch": {"checkpoint_every": 0},
}
PPO: dict[str, Any] = {"algorithm": "ppo", "copies": 3, "total_steps": 1000, "preset": False}
EPOCHS = {"rollout_steps": 70, "epochs": 8, "minibatches": 8, "learning_rate": 3e-3}  # minibatches of unequal sizes


@pytest.fixture
def made(monkeypatch: pytest.MonkeyPatch) -> list[int]:
    """The length of each burst."""
    lengths, book = [], bursts.Bursts._book

    def counted(self: bursts.Bursts, entries: Any, *more: Any) -> None:
        lengths.append(len(entries))
        book(self, entries, *more)

    monkeypatch.setattr(bursts.Bursts, "_book", counted)
    return lengths


@pytest.mark.trains
@pytest.mark.parametrize(
    ("env", "algo"),
    [
        ("Pendulum-v1", {}),
        ("Taxi-v4", {"entropy": 0.01, "clip_schedule": "linear"}),
        ("CartPole-v1", {"target_kl": 0.004}),
    ],
)
def test_one_worker_gives_the_same_record_and_metrics(
    env: str, algo: dict[str, Any], made: list[int], tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(Reporting, "poll", lambda *_: None)  # leaves the last line of metrics: means over all updates
    options = SMALL | PPO | {"workers": 1, "algo": EPOCHS | algo, "trace": True}
    results = [ss.train(env, run=tmp_path / "fast", **options)]
    assert sum(made) > results[0].updates / 2
    monkeypatch.setattr(bursts, "MAX_BURST_WEIGHTS", 0)
    results.append(ss.train(env, run=tmp_path / "slow", **options))
    fast, slow = (recording.read(tmp_path / name / "schedule.bin") for name in ("fast", "slow"))
    assert fast.tobytes() == slow.tobytes()
    assert np.count_nonzero(fast["checksum"]) == len(fast) // 100
    means = [json.loads((tmp_path / name / "metrics.jsonl").read_text()) for name in ("fast", "slow")]
    for key in ("loss", "approx_kl", "gradient_norm", "clipped_share", "explained_variance"):
        assert means[0][key] == pytest.approx(means[1][key], rel=1e-6)


@pytest.mark.trains
@pytest.mark.parametrize("algo", [{}, {"normalize_over": "rollout"}, {"max_gradient_norm": 0.0}], ids=str)
def test_synchronous_workers_give_the_same_record_and_metrics(
    algo: dict[str, Any], made: list[int], tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(Reporting, "poll", lambda *_: None)
    options = SMALL | PPO | {"workers": 3, "update": "sync", "algo": EPOCHS | algo, "total_steps": 1800}
    updates = ss.train("Pendulum-v1", run=tmp_path / "fast", **options).updates
    assert sum(made) > 3 * updates / 2
    monkeypatch.setattr(bursts, "MAX_BURST_WEIGHTS", 0)
    ss.train("Pendulum-v1", run=tmp_path / "slow", **options)
    fast, slow = (recording.read(tmp_path / name / "schedule.bin") for name in ("fast", "slow"))
    assert fast.tobytes() == slow.tobytes()
    means = [json.loads((tmp_path / name / "metrics.jsonl").read_text()) for name in ("fast", "slow")]
    for key in ("loss", "approx_kl", "gradient_norm", "gradient_norm_clipped", "clipped_share"):
        assert means[0][key] == pytest.approx(means[1][key], rel=1e-6)


@pytest.mark.guarantee
@pytest.mark.trains
@pytest.mark.exhaustive(keep=2)
@pytest.mark.parametrize(
    "options",
    [
        PPO | {"workers": 3, "update": "lock", "algo": EPOCHS, "total_steps": 4000},
        PPO | {"workers": 3, "update": "lock", "algo": EPOCHS | {"decoupled": True}, "total_steps": 2000},
        PPO | {"algorithm": "appo", "workers": 2, "algo": EPOCHS, "split": {"max_lag": 1000}},
        {"algorithm": "sac", "total_steps": 700, "replay": {"start": 50, "batch": 16, "learners": 2}},
        {"algorithm": "sac", "total_steps": 700, "replay": {"start": 50, "batch": 16, "learners": 2}, "preset": False},
    ],
    ids=["ppo", "decoupled", "appo", "sac", "sac with normalization"],
)
def test_asynchronous_bursts_replay_on_the_python_path(
    options: dict[str, Any], made: list[int], tmp_path: Path
) -> None:
    result = ss.train("Pendulum-v1", run=tmp_path / "r", **SMALL | options)
    assert sum(made) > result.updates / 5
    assert ss.replay(tmp_path / "r").updates == result.updates


@pytest.mark.trains
@pytest.mark.parametrize("stall", [0.0, 0.3])
def test_sac_keeps_its_replay_ratio(
    stall: float, made: list[int], tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    poll = ReplayBatches.poll

    def late(self: ReplayBatches, early: int = 0) -> None:  # the learner that counts the last steps loses its core
        poll(self, early)
        if self.counts and self.steps.sum() >= 500:
            time.sleep(stall)

    monkeypatch.setattr(ReplayBatches, "poll", late)
    replay = {"start": 100, "batch": 16, "learners": 2, "updates_per_step": 2.0}
    result = ss.train("Pendulum-v1", run=tmp_path / "r", algorithm="sac", total_steps=500, replay=replay, **SMALL)
    assert made
    assert 2 * (result.steps - 100) - 100 <= result.updates <= 2 * (result.steps - 100) + 2


@pytest.mark.trains
def test_a_gradient_that_is_not_finite_is_left_to_python(made: list[int], tmp_path: Path) -> None:
    algo = EPOCHS | {"learning_rate": 1e18, "max_gradient_norm": 0.0}
    with pytest.raises(ss.RunFailed, match="gradients in a row were not finite"):
        ss.train("Pendulum-v1", run=tmp_path / "r", workers=1, algo=algo, **SMALL | PPO)
    assert np.isfinite(ss.load(tmp_path / "r").network.pi.weight.detach().numpy()).all()
