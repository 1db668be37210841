"""The precision of a clone, its noise, the report of a poor one, and the best policy of its training."""

from __future__ import annotations

from pathlib import Path
from typing import Any

import numpy as np
import pytest
from gymnasium import spaces
from plants import Match, Valve, open_valve

import slipstream as ss
from slipstream.nets.distributions import Head
from slipstream.store import checkpoint
from slipstream.training.features.cloning.fidelity import list_missed_actions
from slipstream.training.features.cloning.whitening import compute_whitening


class Tracker(Valve):
    """A reading follows its set point to within a hundredth of their range."""

    observation_space = spaces.Box(-2, 2, (2,), np.float32)

    def observe(self) -> np.ndarray:
        set_point, error = self.np_random.uniform(-1, 1, 2)
        self.obs = np.float32([set_point, set_point + error / 100])
        return self.obs


def correct_error(obs: np.ndarray) -> float:
    return 50 + 4_000 * float(obs[1] - obs[0])


def train(env: type, place: Path, **options: Any) -> ss.Result:
    usual = {"run": place / "run", "show": "none", "workers": 1, "total_steps": 1_000, "verdict": False}
    return ss.train(env, **usual | options)


def test_whitening_decorrelates_and_leaves_directions_without_variance() -> None:
    a, b = np.random.default_rng(0).normal(size=(2, 1_000))
    obs = np.column_stack([a, a + b / 10, np.zeros(1_000)])
    matrix = compute_whitening(obs)
    np.testing.assert_allclose(np.cov((obs @ matrix)[:, :2].T), np.eye(2), atol=0.05)
    assert matrix[2].tolist() == pytest.approx([0, 0, 1])
    assert compute_whitening(obs[:100]) is None


@pytest.mark.slow
def test_a_small_difference_of_two_features_is_copied(tmp_path: Path) -> None:
    result = train(Tracker, tmp_path, init=correct_error)
    clone = ss.load(result, "clone")
    env = Tracker()
    states = [env.reset(seed=seed)[0] for seed in range(100)]
    errors = [clone.act(obs)[0] - correct_error(obs) for obs in states]
    assert np.abs(errors).mean() < 1
    assert "the clone is poor" not in (result.directory / "log.jsonl").read_text()


@pytest.mark.slow
def test_the_noise_is_relative_to_the_controller_and_the_critic_gets_its_steps(tmp_path: Path) -> None:
    options = {"relative_noise": 0.1, "critic_steps": 10_000, "total_steps": 9_000}
    result = train(Valve, tmp_path, init=open_valve, **options)
    final = ss.load(result)
    obs = np.random.default_rng(0).uniform(-1, 1, (2_000, 2))
    noise = final.act(obs, deterministic=False) - final.act(obs)
    assert noise.std() == pytest.approx(0.1 * 40 / np.sqrt(3), rel=0.1)
    assert result.updates > 300
    assert final.act(obs) == pytest.approx(ss.load(result, "clone").act(obs), abs=0.5)


@pytest.mark.slow
def test_a_controller_that_cannot_be_copied_is_reported(tmp_path: Path) -> None:
    rng = np.random.default_rng(0)
    result = train(Valve, tmp_path, init=lambda obs: rng.uniform(0, 100), total_steps=5_000)
    log = (result.directory / "log.jsonl").read_text()
    assert "the clone is poor: it explains" in log
    assert "net.core lstm" in log


def test_a_missed_rare_choice_is_named() -> None:
    labels = np.array([0] * 970 + [2] * 30)
    head = Head("categorical", (3,))
    assert list_missed_actions(head, labels, labels) == []
    assert list_missed_actions(head, labels, 0 * labels) == ["where the action should be choice 2, it agrees in 0%"]


class Reversed(Match):
    """In training, the rewards are reversed after `steps` steps, and lower."""

    def __init__(self, steps: float = np.inf) -> None:
        super().__init__()
        self.steps = steps

    def pay(self, action: int) -> float:
        self.steps -= 1
        return super().pay(action) if self.steps > 0 else -super().pay(action)


@pytest.mark.slow
def test_the_best_policy_of_training_is_delivered(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    data = {"env_kwargs": {"steps": 4_000}, "evaluate_env_kwargs": {"steps": 1e9}, "copies": 8}
    result = train(
        Reversed,
        tmp_path,
        init=lambda obs: int(obs[0] > 0.5),
        algo={"entropy": 0.3},
        total_steps=80_000,
        verdict=True,
        **data,
    )
    steps = checkpoint.read_policy(result.directory / "checkpoints" / checkpoint.PEAK).state["steps"]
    assert result.verdict.peak_steps == steps == ss.load(result).steps
    assert result.verdict.deterministic_mean < 3 < 8.5 < result.verdict.mean
    assert f"The policy of step {steps:,} is delivered" in str(result.verdict)


@pytest.mark.slow
def test_rl_improves_on_a_constant_action(tmp_path: Path) -> None:
    result = train(Valve, tmp_path, init=lambda obs: 50.0, total_steps=25_000)
    assert ss.load(result, "clone").act([0.9, 0.9]) == pytest.approx(50, abs=1)
    assert ss.evaluate(result, 32).mean > 8  # the constant returns 6
