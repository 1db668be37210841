"""A robot arm of Gymnasium-Robotics trains with its preset, HER included."""

from __future__ import annotations

from pathlib import Path

import pytest

import slipstream as ss


@pytest.mark.guarantee
@pytest.mark.trains
@pytest.mark.exhaustive(keep=1)
@pytest.mark.parametrize("env", ["FetchReach-v4", "FetchPush-v4"])
def test_it_trains_evaluates_and_replays(env: str, tmp_path: Path) -> None:
    pytest.importorskip("gymnasium_robotics", reason="needs the extra robotics")
    run = ss.train(env, total_steps=400, replay={"start": 200, "capacity": 10_000}, run=tmp_path / "run", show="none")
    assert run.updates > 20
    found = ss.evaluate(run, episodes=2)
    assert found.success_rate is not None
    assert -50 <= found.mean <= 0
    assert ss.replay(run).identical
