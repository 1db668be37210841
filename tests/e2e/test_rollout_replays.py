"""A3C and A2C with `algo.replays`."""

from __future__ import annotations

from pathlib import Path
from typing import Any

import pytest
from harness import resume, train

import slipstream as ss

pytestmark = pytest.mark.trains

REPLAYS: dict[str, Any] = {
    "algorithm": "a3c",
    "algo.replays": 2,
    "algo.replay_rollouts": 3,
    "algo.rollout_steps": 8,
    "backend": "thread",
    "workers": 3,
    "copies": 2,
    "total_steps": 600,
    "target_return": None,
    "watch": {"tensorboard": False},
}
TEAM = {"env": "pettingzoo:mpe/simple_spread_v4", "policies": "per-agent", "copies": 1}
CASES: dict[str, dict[str, Any]] = {
    "lock": {"update": "lock", "algo.fresh_gradients": True, "normalize_observations": True},
    "server": {"update": "server", "kernels": False},
    "gossip": {"update": "gossip", "net.core": "lstm", "net.core_size": 16},
    "sync": {"update": "sync"},
    "pixels": {"env": "slipstream/Catch-v0", "net.torso": "biasfree", "algo.optimizer": "muon", "total_steps": 100},
    "hindsight": {"env": "goal_envs:Reach", "algo.hindsight": 1, "replay.kind": "uniform", "net.core": "lstm"},
    "team": TEAM | {"total_steps": 300},
}


@pytest.mark.guarantee
@pytest.mark.parametrize("case", CASES)
def test_a_run_is_resumed_and_replayed(case: str, tmp_path: Path) -> None:
    if case == "team":
        pytest.importorskip("mpe2")
    options = REPLAYS | CASES[case]
    assert train(tmp_path / "run", **options).error is None
    run = resume(tmp_path / "run", total_steps=2 * options["total_steps"])
    assert run.error is None
    assert run.state["steps"] >= 2 * options["total_steps"]
    assert ss.replay(run.directory).final_checksum == run.state["weights_checksum"]


@pytest.mark.parametrize(("update", "workers"), [("hogwild", 1), ("sync", 3)])
def test_each_rollout_gives_its_replays_and_counts_its_steps_once(update: str, workers: int, tmp_path: Path) -> None:
    options = REPLAYS | {"update": update, "workers": workers, "verdict": False, "show": "none"}
    plain, replayed = (
        ss.train("Pendulum-v1", run=tmp_path / str(replays), **options | {"algo.replays": replays}).summary
        for replays in (0, 2)
    )
    assert replayed["steps"] == plain["steps"]
    assert replayed["updates"] == 3 * plain["updates"]


def test_a_resume_may_turn_replays_on_and_off(tmp_path: Path) -> None:
    assert train(tmp_path / "run", **REPLAYS | {"update": "lock", "algo.replays": 0}).error is None
    for part, replays in enumerate((1, 0), 2):
        run = resume(tmp_path / "run", total_steps=600 * part, **{"algo.replays": replays})
        assert run.error is None
    assert ss.replay(run.directory).final_checksum == run.state["weights_checksum"]


def test_a_sampler_turns_replays_on_also_in_a_resume(tmp_path: Path) -> None:
    options = {"algorithm": "a3c", "workers": 1, "backend": "thread", "total_steps": 200, "verdict": False}
    plain = train(tmp_path / "plain", **options)
    replayed = train(tmp_path / "replayed", **options, replay={"kind": "prioritized"})
    assert replayed.summary["updates"] == 2 * plain.summary["updates"]
    resumed = resume(tmp_path / "plain", total_steps=400, replay={"kind": "prioritized"})
    assert ss.load(resumed.directory).run.algo.replays == 1
