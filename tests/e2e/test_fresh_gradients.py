"""A3C with `algo.fresh_gradients`, and the torso and presets of Atari that use it."""

from __future__ import annotations

import time
from pathlib import Path
from typing import Any

import gymnasium as gym
import numpy as np
import pytest
from harness import resume, train

import slipstream as ss

pytestmark = [pytest.mark.guarantee, pytest.mark.trains]

FRESH: dict[str, Any] = {
    "algorithm": "a3c",
    "algo.fresh_gradients": True,
    "algo.rollout_steps": 8,
    "backend": "thread",
    "workers": 3,
    "copies": 2,
    "total_steps": 1_500,
    "target_return": None,
    "watch": {"tensorboard": False},
}
PIXELS = {"env": "slipstream/Catch-v0", "net.torso": "biasfree", "algo.optimizer": "muon", "total_steps": 200}
CASES: dict[str, dict[str, Any]] = {
    "lock": {"update": "lock", "normalize_observations": True, "normalize_rewards": True},
    "server": {"update": "server"},
    "gossip": {"update": "gossip", "net.core": "lstm", "net.core_size": 16},
    "sync": {"update": "sync"},
    "without kernels": {"update": "lock", "kernels": False},
    "pixels": PIXELS,
}


class SlowSteps(gym.Wrapper):
    """A rollout takes far longer than its gradient."""

    def __init__(self) -> None:
        super().__init__(gym.make("CartPole-v1"))

    def step(self, action: Any) -> Any:
        time.sleep(0.01)
        return super().step(action)


@pytest.mark.parametrize("case", CASES)
def test_a_run_is_resumed_and_replayed(case: str, tmp_path: Path) -> None:
    options = FRESH | CASES[case]
    assert train(tmp_path / "run", **options).error is None
    run = resume(tmp_path / "run", total_steps=2 * options["total_steps"])
    assert run.error is None
    assert run.state["steps"] >= 2 * options["total_steps"]
    assert ss.replay(run.directory).final_checksum == run.state["weights_checksum"]


def test_the_time_of_a_rollout_does_not_make_its_gradient_stale(tmp_path: Path) -> None:
    options = FRESH | {"update": "lock", "workers": 4, "copies": 1, "total_steps": 600, "waits": False, "preset": False}
    staleness = {}
    for fresh in (True, False):
        own = options | {"algo.fresh_gradients": fresh, "verdict": False, "show": "none"}
        staleness[fresh] = ss.train(SlowSteps, run=tmp_path / str(fresh), **own).summary["staleness_mean"]
    assert staleness[False] > 2
    assert staleness[True] < staleness[False] / 2


def test_without_policy_lag_nothing_changes(tmp_path: Path) -> None:
    options = FRESH | {"update": "lock", "workers": 1}
    runs = [train(tmp_path / str(fresh), **options | {"algo.fresh_gradients": fresh}) for fresh in (True, False)]
    assert runs[0].state["weights_checksum"] == runs[1].state["weights_checksum"]


def test_a_bias_free_policy_is_judged_and_exported(tmp_path: Path) -> None:
    onnxruntime = pytest.importorskip("onnxruntime")
    options = FRESH | PIXELS
    run = ss.train(options.pop("env"), run=tmp_path / "run", show="none", **options)
    assert run.verdict is not None
    ss.export(run, out=tmp_path / "policy.onnx")
    session = onnxruntime.InferenceSession(tmp_path / "policy.onnx")
    policy, env = ss.load(run), gym.make("slipstream/Catch-v0")
    for seed in range(8):
        obs = env.reset(seed=seed)[0]
        (action,) = session.run(["action"], {session.get_inputs()[0].name: obs[None]})
        assert np.array_equal(action[0], policy.act(obs))
