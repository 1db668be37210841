"""`time_limit` shortens the episodes of training, and no others."""

from __future__ import annotations

import json
import time
from contextlib import closing
from pathlib import Path
from typing import Any

import gymnasium as gym
import numpy as np
import pytest
from goal_envs import Reach

import slipstream as ss
from slipstream.assembly import store_contents
from slipstream.config.files import run_from_dict
from slipstream.config.user_code.user_objects import UserObjects
from slipstream.envs.wrappers.time_limit import Shortened
from slipstream.planning.completion import complete_run


@pytest.mark.parametrize(("limit", "steps"), [(5, 5), (50, Reach.most)])
def test_episodes_are_truncated_and_never_get_longer(limit: int, steps: int) -> None:
    with closing(Shortened(Reach, limit)()) as env:
        env.reset(seed=0)
        ends = [env.step(np.zeros(1))[2:4] for _ in range(steps)]
    assert ends == [(False, False)] * (steps - 1) + [(False, True)]


@pytest.mark.slow
@pytest.mark.parametrize(
    ("env", "options"),
    [
        ("CartPole-v1", {"algorithm": "impala"}),  # which has a vector form, and lasts eight steps at least
        (Reach, {"algorithm": "td3", "net": {"hidden": (8,)}, "replay": {"batch": 8, "start": 100, "learners": 1}}),
    ],
)
def test_training_has_short_episodes_and_evaluation_whole(env: Any, options: dict[str, Any], tmp_path: Path) -> None:
    run, maker = tmp_path / "run", env if callable(env) else None
    ss.train(env, run=run, workers=1, copies=2, total_steps=200, time_limit=5, show="none", **options)
    assert json.loads((run / "metrics.jsonl").read_text().splitlines()[-1])["length"] == 5
    assert "cut off after 5 steps" in (run / "log.jsonl").read_text()
    assert ss.evaluate(run, episodes=2, env=maker).length >= 8
    assert ss.replay(run, env=maker).identical


@pytest.mark.parametrize(
    ("env", "limit", "words"),
    [
        ("CartPole-v1", -1, "is negative"),
        ("ALE/Pong-v5", 5, "is for Gymnasium"),
        ("openspiel:tic_tac_toe", 5, "is for Gymnasium"),
        ("pettingzoo:mpe2.simple_spread_v3", 5, "is for Gymnasium"),
    ],
)
def test_invalid_requests(env: str, limit: int, words: str) -> None:
    with pytest.raises(ss.ConfigError, match=f"time_limit: {limit} {words}"):
        store_contents.plan_store(complete_run(run_from_dict({"env": env, "time_limit": limit})), UserObjects())


class Sluggish(gym.Env):
    """Its steps are not negligible on any CPU, so a short run's verdict gets few of them."""

    observation_space = action_space = gym.spaces.Box(-1, 1, (1,))

    def __init__(self, length: int, terminates: bool) -> None:
        self.length = length
        self.terminates = terminates

    def reset(self, *, seed: int | None = None, options: Any = None) -> Any:
        super().reset(seed=seed)
        self.age = 0
        return self.np_random.random(1, np.float32), {}

    def step(self, action: Any) -> Any:
        time.sleep(3e-4)
        self.age += 1
        is_over = self.age == self.length
        return np.float32([0]), 1.0, is_over and self.terminates, is_over and not self.terminates, {}


@pytest.mark.slow
@pytest.mark.parametrize(("length", "terminates"), [(20, False), (300, True), (1_000, False)])
def test_a_short_verdict_does_not_take_long_episodes_for_endless(length: int, terminates: bool, tmp_path: Path) -> None:
    options = {"env_kwargs": {"length": length, "terminates": terminates}, "step_cost": "cheap", "show": "none"}
    run = ss.train(Sluggish, run=tmp_path / "run", workers=1, copies=2, total_steps=200, time_limit=5, **options)
    assert run.verdict.mean == length
    assert ss.evaluate(run, episodes=2, env=Sluggish).length == length
