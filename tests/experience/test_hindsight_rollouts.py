"""Rollouts learned from again with goals that were reached in them, and bit flipping, which shows what that is for."""

from __future__ import annotations

from pathlib import Path
from typing import Any

import gymnasium as gym
import numpy as np
import pytest

import slipstream as ss
from slipstream.envs.core.goals import find_goals
from slipstream.envs.families.gym import make
from slipstream.experience.normalizer import Normalizer
from slipstream.rollout import Rollout
from slipstream.training.features.hindsight.rollouts import HindsightRollouts

ENV, BITS, T, B = "slipstream/BitFlipping-v0", 4, 24, 3


def played() -> tuple[Rollout, Any]:
    """Random flips, as a collector would hold them."""
    env, rng = make(ENV, B, np.random.SeedSequence(1), {"bits": BITS}, 1), np.random.default_rng(2)
    obs = [env.reset()[0].copy()]
    starts, rows = [np.ones(B, bool)], []
    for _ in range(T):
        action = rng.integers(0, BITS, B)
        step = env.step(action)
        rows.append((action, step.reward, step.terminated, step.truncated, step.valid))
        obs.append(step.obs.copy())
        starts.append(step.starts)
    action, reward, terminated, truncated, valid = (np.array(c) for c in zip(*rows, strict=True))
    flags = np.zeros((T, B), bool)
    numbers = np.zeros((T, B), np.float32)
    rollout = Rollout(
        np.array(obs),
        action,
        reward.astype(np.float32),
        terminated,
        truncated,
        valid,
        np.array(starts),
        numbers,
        flags,
        np.zeros((B, 0), np.float32),
        log_prob=numbers,
        samples=int(valid.sum()),
    )
    return rollout, env


def make_relabelling(goals: Any, times: int, scale: float) -> HindsightRollouts:
    """For a policy without a state, and without normalization."""
    normalizer = Normalizer((3 * BITS,), obs=False, reward=False, gamma=1.0)
    return HindsightRollouts(goals, times, scale, normalizer=normalizer, pulled=np.zeros(0), act=pytest.fail)


def test_other_goals_are_reached_in_the_same_episode_and_rewards_are_theirs() -> None:
    r, env = played()
    goals = find_goals(env)
    assert goals is not None
    assert r.terminated.any() or r.truncated.any()
    both = make_relabelling(goals, 2, 0.5)(r, np.random.default_rng(3))
    assert both.obs.shape == (T + 1, 3 * B, 3 * BITS)
    np.testing.assert_array_equal(both.obs[:, :B], r.obs)
    np.testing.assert_array_equal(both.reward[:, :B], r.reward)
    assert both.samples == both.valid.sum() > r.samples
    now, wanted = (both.obs[..., goals.parts[name]] for name in ("achieved_goal", "desired_goal"))
    np.testing.assert_array_equal(now, np.tile(r.obs[..., goals.parts["achieved_goal"]], (1, 3, 1)))
    met = 0
    for column in range(B, 3 * B):
        for t in np.flatnonzero(both.valid[:, column]):
            same = bool((now[t + 1, column] == wanted[t, column]).all())
            assert both.reward[t, column] == (0 if same else -0.5)
            assert both.terminated[t, column] == same
            if not same:  # what follows is valued with the same goal
                np.testing.assert_array_equal(wanted[t + 1, column], wanted[t, column])
            met += same
            assert r.valid[t, column % B]
    assert met >= 2 * B  # each begun episode reaches its goal, but where one is cut off by the rollout's ends


def test_nothing_is_learned_after_the_goal() -> None:
    r, env = played()
    both = make_relabelling(find_goals(env), 1, 1.0)(r, np.random.default_rng(3))
    for column in range(B, 2 * B):
        for t in np.flatnonzero(both.terminated[:-1, column]):
            assert not both.valid[t + 1, column] or both.starts[t + 1, column]


QUICK: dict[str, Any] = {
    "workers": 1,
    "copies": 2,
    "seed": 0,
    "show": "none",
    "target_return": None,
    "net": {"hidden": (128,), "activation": "relu"},
    "env_kwargs": {"bits": 5},
    "normalize_rewards": False,
}


def trained(algorithm: str, steps: int, place: Path, normalized: bool = False) -> ss.Result:
    algo = {"hindsight": 1, "rollout_steps": 10, "gamma": 0.98, "learning_rate": 1e-3}
    more = {**QUICK, "normalize_observations": normalized}
    return ss.train(ENV, algorithm=algorithm, run=place / "r", total_steps=steps, algo=algo, **more)


@pytest.mark.guarantee
@pytest.mark.trains
@pytest.mark.parametrize("algorithm", ["impala", pytest.param("a3c", marks=pytest.mark.slow)])
def test_steps_are_counted_once_and_the_run_is_replayed(algorithm: str, tmp_path: Path) -> None:
    run = trained(algorithm, 2_000, tmp_path, normalized=True)
    assert 2_000 <= run.steps < 2_100
    assert ss.replay(run).identical


@pytest.mark.slow
@pytest.mark.parametrize("algorithm", ["a3c", "impala"])
def test_bits_are_flipped(algorithm: str, tmp_path: Path) -> None:
    assert (ss.evaluate(trained(algorithm, 50_000, tmp_path), episodes=50).success_rate or 0) > 0.7


@pytest.mark.trains
@pytest.mark.parametrize(
    ("env", "options", "said"),
    [
        ("CartPole-v1", {}, "algo.hindsight: 1 is for goal-conditioned environments"),
        (ENV, {"algo": {"hindsight": 1, "normalize_advantages": True}}, "normalize_advantages: True is incompatible"),
    ],
)
def test_incompatible_options(env: str, options: dict[str, Any], said: str, tmp_path: Path) -> None:
    settings = {**QUICK, "env_kwargs": {}, "algo": {"hindsight": 1}, **options}
    with pytest.raises(ss.ConfigError, match=said):
        ss.train(env, run=tmp_path / "r", algorithm="a3c", total_steps=100, **settings)


@pytest.mark.trains
@pytest.mark.parametrize(("env", "option"), [(ENV, "bits"), ("slipstream/Catch-v0", "games")])
def test_sizes_that_cannot_be_are_rejected(env: str, option: str, tmp_path: Path) -> None:
    with pytest.raises(ss.ConfigError, match=f"env_kwargs.{option}: 0 is too small; the minimum is 1"):
        ss.train(env, env_kwargs={option: 0}, run=tmp_path / "r", show="none")


def test_the_weights_of_steps_are_copied_with_their_columns() -> None:
    r, env = played()
    r.weight = np.random.default_rng(0).random((T, B), np.float32)
    both = make_relabelling(find_goals(env), 2, 1.0)(r, np.random.default_rng(3))
    np.testing.assert_array_equal(both.weight, np.tile(r.weight, 3))


def test_single_and_batched_goals_get_the_same_reward() -> None:
    env: Any = gym.make(ENV, bits=3).unwrapped
    a, b = np.eye(3, dtype=np.float32), np.eye(3, dtype=np.float32)[[0, 2, 2]]
    assert env.compute_reward(a, b, {}).tolist() == [
        float(env.compute_reward(x, y, {})) for x, y in zip(a, b, strict=True)
    ]
    assert env.compute_terminated(a, b, {}).tolist() == [True, False, True]
    seen = [env.reset(seed=s)[0] for s in range(50)]
    assert all((o["achieved_goal"] != o["desired_goal"]).any() for o in seen)
