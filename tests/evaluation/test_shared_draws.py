"""Copies of a batch that share a draw give no false win, and independent ones keep their episodes."""

from __future__ import annotations

from functools import partial
from pathlib import Path
from typing import Any

import gymnasium as gym
import numpy as np
import pytest

import slipstream as ss
from slipstream.evaluation.shared_draws import ROUNDS, keep_independent
from slipstream.verdict.episode import PlayedEpisode
from tests.support.batches import FORCE, POSITION, Carts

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


class Field(gym.Env):
    """The first of several fields draws the weather of all."""

    observation_space = POSITION
    action_space = FORCE

    def __init__(self, sky: dict[str, float], draws: bool) -> None:
        self.sky = sky
        self.draws = draws

    def reset(self, *, seed: Any = None, options: Any = None) -> Any:
        super().reset(seed=seed)
        if self.draws:
            self.sky["weather"] = self.np_random.normal()
        return self.np_random.random(2, np.float32), {}

    def step(self, action: Any) -> Any:
        reward = action[0] * self.sky["weather"] + 0.01 * self.np_random.normal()
        return np.zeros(2, np.float32), reward, True, False, {}


def make_fields() -> gym.vector.VectorEnv:
    sky: dict[str, float] = {}
    return gym.vector.SyncVectorEnv([partial(Field, sky, not index) for index in range(16)])


@pytest.mark.parametrize("against", [pull, None])
@pytest.mark.parametrize("env", [make_fields, Weather])
def test_resets_count_with_any_seeds_and_without_another_player(env: Any, against: Any) -> None:
    assert ss.evaluate(push, 64, env=env, against=against).episodes == ROUNDS


def test_the_resets_of_a_registered_batch_count(monkeypatch: pytest.MonkeyPatch) -> None:
    spec = gym.envs.registration.EnvSpec("Weather-v0", vector_entry_point=lambda num_envs: Weather(num_envs))
    monkeypatch.setitem(gym.registry, spec.id, spec)
    assert ss.evaluate(push, 64, env=spec.id, copies=16).episodes == ROUNDS


def test_one_copy_of_a_batch_meets_a_new_draw_in_each_episode() -> None:
    returns = ss.evaluate(push, 12, env=Weather, copies=1).returns
    assert min(returns) < -4 and max(returns) > 2


def test_independent_copies_keep_the_episodes_of_an_interval() -> None:
    evaluation = ss.evaluate(push, 64, env=Carts)
    assert (evaluation.episodes, evaluation.warning) == (64, "")


def test_a_baseline_that_feels_the_draw_counts_its_resets() -> None:
    evaluation = ss.evaluate(lambda obs: np.zeros(1), 64, env=make_fields, baselines=True)
    assert all(each.outcome == "not distinguishable" for each in evaluation.baseline_comparisons)


@pytest.mark.trains
def test_a_shared_draw_reaches_no_target(tmp_path: Path) -> None:
    options: dict[str, Any] = {"workers": 1, "backend": "thread", "show": "none", "target_return": 50}
    run = ss.train(Weather, total_steps=20_000, run=tmp_path / "r", **options)
    assert ROUNDS <= run.verdict.episodes < 3 * ROUNDS


def test_dropping_dependent_episodes_hides_no_failure() -> None:
    keys = [(reset, copy) for reset in range(ROUNDS) for copy in range(4)]
    played = [PlayedEpisode(key, key, key[0], error="lost" * (key == (2, 3)), round=(0, key[0])) for key in keys]
    kept = keep_independent({"a": played}, "a")["a"]
    assert (len(kept), sum(bool(each.error) for each in kept)) == (ROUNDS + 1, 1)


def test_a_step_that_raises_fails_all_open_episodes_of_its_batch() -> None:
    resets = []

    class FailsOnce(Carts):
        def reset(self, *, seed: Any = None, options: Any = None) -> Any:
            resets.append(seed)
            return super().reset(seed=seed)

        def step(self, actions: Any) -> Any:
            if len(resets) == 5:
                raise FloatingPointError("the solver has diverged")
            return super().step(actions)

    evaluation = ss.evaluate(push, 64, env=FailsOnce)
    assert (evaluation.episodes, evaluation.failures.count) == (56, 8)
