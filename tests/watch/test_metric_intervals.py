"""A line of metrics.jsonl covers all the time since the line before, also when polls in between found no new steps."""

from __future__ import annotations

import json
import time
from itertools import pairwise
from pathlib import Path
from typing import Any

import gymnasium as gym
import numpy as np
import pytest

import slipstream as ss


class Numbered(gym.Env):
    """Each step has a metric of its own, and a rollout lasts for several polls."""

    observation_space, action_space = gym.spaces.Box(0, 1), gym.spaces.Discrete(2)
    steps = 0

    def reset(self, *, seed: Any = None, options: Any = None) -> Any:
        return np.ones(1, np.float32), {}

    def step(self, action: Any) -> Any:
        self.steps += 1
        time.sleep(0.01)
        return np.ones(1, np.float32), float(action), self.steps % 5 == 0, False, {f"step{self.steps}": 1}


@pytest.mark.trains
def test_slow_rollouts_lose_no_metric_and_have_their_true_speed(tmp_path: Path) -> None:
    options: dict[str, Any] = {"algorithm": "a3c", "algo.rollout_steps": 30, "watch.every": 0.02, "verdict": False}
    ss.train(Numbered, total_steps=90, workers=1, copies=1, run=tmp_path, show="none", **options)
    lines = [json.loads(line) for line in (tmp_path / "metrics.jsonl").read_text().splitlines()]
    assert {f"info_step{step}" for step in range(1, 91)} <= {name for line in lines for name in line}
    for before, line in pairwise(lines):
        speed = (line["steps"] - before["steps"]) / (line["wall"] - before["wall"])
        assert line["steps_per_second"] == pytest.approx(speed, rel=0.05)
