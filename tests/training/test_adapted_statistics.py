"""`init` replaces the statistics of data of another level, and keeps those of similar data."""

from __future__ import annotations

from pathlib import Path
from typing import Any

import gymnasium as gym
import numpy as np
import pytest

import slipstream as ss
from slipstream.assembly.fine_tuning import source

pytestmark = pytest.mark.trains
OPTIONS: dict[str, Any] = {"workers": 1, "backend": "thread", "verdict": False, "show": "none", "seed": 1}


class Prices(gym.Env):
    """Name the larger of two prices."""

    observation_space = gym.spaces.Box(-np.inf, np.inf, (2,))
    action_space = gym.spaces.Discrete(2)

    def __init__(self, level: float = 150.0, spread: float = 1.0, prize: float = 1.0) -> None:
        self.level, self.spread, self.prize = level, spread, prize

    def draw(self) -> np.ndarray:
        self.prices = np.float32(self.level + self.spread * self.np_random.standard_normal(2))
        return self.prices

    def reset(self, *, seed: int | None = None, options: Any = None) -> Any:
        super().reset(seed=seed)
        self.time = 0
        return self.draw(), {}

    def step(self, action: int) -> Any:
        reward = self.prize * (action == self.prices.argmax())
        self.time += 1
        return self.draw(), reward, self.time == 10, False, {}


@pytest.fixture(scope="module")
def first(tmp_path_factory: pytest.TempPathFactory) -> Path:
    return ss.train(
        Prices, algorithm="a2c", total_steps=4_000, run=tmp_path_factory.mktemp("first") / "r", **OPTIONS
    ).directory


@pytest.mark.parametrize(
    "data", [{"level": 151.0}, {"level": 40.0}, {"spread": 0.01}, {"level": 0.0, "spread": 1e3}, {"prize": 1e-3}]
)
def test_the_run_starts_with_statistics_that_fit(data: dict[str, float], first: Path, tmp_path: Path) -> None:
    run = ss.train(Prices, env_kwargs=data, init=first, total_steps=200, run=tmp_path / "r", **OPTIONS)
    old = source.read(str(first)).moments
    new = source.read("", run.directory).moments
    env = Prices(**data)
    if data == {"level": 151.0}:
        np.testing.assert_array_equal(new, old)
        return
    assert new[1:3] == pytest.approx([env.level] * 2, abs=0.3 * env.spread)
    assert np.sqrt(new[3:5] / new[0]) == pytest.approx([env.spread] * 2, rel=0.2)
    assert new[6] == pytest.approx(env.prize * old[6], rel=0.5)
    assert ss.replay(run).identical
