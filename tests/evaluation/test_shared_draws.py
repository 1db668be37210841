"""Copies of a batch that share a draw give no false win, and independent ones keep their episodes."""

from __future__ import annotations

from pathlib import Path
from typing import Any

import numpy as np
import pytest

import slipstream as ss
from slipstream.evaluation.shared_draws import ROUNDS, keep_independent
from slipstream.verdict.episode import PlayedEpisode
from tests.support.batches import Carts

WIDTH = 64


def draw_test(rng: np.random.Generator, shared: float, rounds: int = ROUNDS) -> np.ndarray:
    """Return the differences that count, of two equally good players."""
    totals = rng.standard_normal((rounds, WIDTH)) + shared * rng.standard_normal((rounds, 1))
    ours = [PlayedEpisode(key, key, total, round=(0, key[0])) for key, total in np.ndenumerate(totals)]
    theirs = [PlayedEpisode(each.key, each.key, 0.0, round=each.round) for each in ours]
    return np.array([each.total for each in keep_independent({"a": ours, "b": theirs}, "ab")["a"]])


@pytest.mark.parametrize("shared", [0.0, 0.15, 0.5, 3.0])
def test_a_shared_draw_of_any_size_seldom_looks_like_a_difference(shared: float) -> None:
    stats = pytest.importorskip("scipy.stats")
    rng = np.random.default_rng(0)
    tests = [draw_test(rng, shared) for _ in range(300)]
    assert np.mean([stats.ttest_1samp(each, 0, alternative="greater").pvalue < 0.025 for each in tests]) <= 0.06
    assert shared or np.median([len(each) for each in tests]) == ROUNDS * WIDTH


def test_a_few_rounds_count_once_each() -> None:
    assert len(draw_test(np.random.default_rng(0), 0.0, rounds=3)) == 3


class Weather(Carts):
    """No action is better than another, as the one wind of all copies has the mean 0."""

    def reset(self, *, seed: Any = None, options: Any = None) -> Any:
        self.wind = np.random.default_rng([1, seed]).uniform(-1, 1)
        return super().reset(seed=seed)

    def step(self, actions: Any) -> Any:
        obs, reward, *rest = super().step(0 * actions)
        return obs, 0.1 * reward + self.wind * actions[:, 0], *rest


def push(obs: Any) -> Any:
    return np.full(1, 0.5)


def pull(obs: Any) -> Any:
    return np.full(1, -0.5)


def test_an_evaluation_counts_the_resets() -> None:
    evaluation = ss.evaluate(push, 200, env=Weather, against=pull)
    assert len(evaluation.returns) == ROUNDS
    assert "may share a random draw" in evaluation.warning


@pytest.mark.trains
def test_a_verdict_counts_the_resets(tmp_path: Path) -> None:
    run = ss.train(
        Weather, env_kwargs={"copies": 1_024}, base=push, total_steps=40_000, run=tmp_path / "r", show="none"
    )
    assert run.verdict.outcome == "undecided"
    assert run.verdict.episodes < 3 * ROUNDS  # one for each reset
