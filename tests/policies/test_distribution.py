"""Probabilities, Q-values and the torch module of a policy, and observations that are not finite."""

from __future__ import annotations

import shutil
from pathlib import Path
from typing import Any

import gymnasium as gym
import numpy as np
import pytest
import torch
from deployments import Boiler, Integrator
from export_formats import TORCH_FORMAT
from exported import open_export
from plants import Masked, Panel
from random_runs import run_of

import slipstream as ss

BUFFER = {"replay": {"capacity": 10_000}}
NORMALIZED = {"normalize_observations": True}
OBSERVATIONS = np.random.default_rng(0).uniform(-1, 1, (50, 2)).astype(np.float32)


def test_probabilities_are_those_of_the_sampled_actions(tmp_path: Path) -> None:
    policy = ss.load(run_of(tmp_path / "run", "Masked", Masked, **NORMALIZED))
    obs, mask = OBSERVATIONS[0], np.array([True, False, True])
    found = policy.distribution(obs, mask)
    sampled = policy.act(np.tile(obs, (20_000, 1)), deterministic=False, action_mask=np.tile(mask, (20_000, 1)))
    assert found.probabilities == pytest.approx(np.bincount(sampled) / 20_000, abs=0.015)
    assert (found.probabilities[1], found.q_values, found.mean) == (0, None, None)
    by_module = policy.as_module("probabilities")(torch.tensor(OBSERVATIONS), mask)
    masks = np.tile(mask, (len(OBSERVATIONS), 1))
    assert by_module.numpy() == pytest.approx(policy.distribution(OBSERVATIONS, masks).probabilities, abs=1e-5)
    with pytest.raises(ss.ConfigError, match="has no q_values; it has action, probabilities, value"):
        policy.as_module("q_values")


def test_each_part_of_an_action_has_its_distribution(tmp_path: Path) -> None:
    policy = ss.load(run_of(tmp_path / "run", "Panel", Panel, net={"log_std": -2.0}))
    valve = Panel.action_space["valve"]
    distances = np.abs(policy.act(OBSERVATIONS)["valve"] - (valve.low + valve.high) / 2)
    obs = OBSERVATIONS[distances.argmin()]  # near a bound, samples are clipped
    found = policy.distribution(obs)
    sampled = policy.act(np.tile(obs, (20_000, 1)), deterministic=False)
    assert found.mean == pytest.approx(policy.act(obs)["valve"])
    assert found.std == pytest.approx(sampled["valve"].std(0), rel=0.05)
    assert found.probabilities[[1, 3]] == pytest.approx(
        [np.mean(sampled["mode"] == 4), sampled["switches"][:, 0].mean()], abs=0.015
    )


class Prize(gym.Env):
    """One choice between rewards of 100 and 300, at pressures that need normalization."""

    observation_space = gym.spaces.Box(900, 1100, (1,))
    action_space = gym.spaces.Discrete(2)

    def reset(self, *, seed: int | None = None, options: Any = None) -> Any:
        super().reset(seed=seed)
        return np.float32([self.np_random.uniform(900, 1100)]), {}

    def step(self, action: Any) -> Any:
        return np.float32([1000]), 100.0 + 200 * action, True, False, {}


@pytest.mark.trains
def test_q_values_are_in_the_units_of_the_rewards(tmp_path: Path) -> None:
    run = ss.train(Prize, algorithm="dqn", total_steps=5_000, workers=1, verdict=False, run=tmp_path, show="none")
    policy = ss.load(run)
    found = policy.distribution([1000.0])
    assert found.q_values == pytest.approx([100, 300], abs=40)
    assert (found.value, found.probabilities) == (found.q_values[1], None)
    assert policy.as_module("q_values")(torch.tensor([[1000.0]]))[0].numpy() == pytest.approx(found.q_values, rel=1e-4)


@pytest.mark.parametrize("options", [NORMALIZED, {"algorithm": "sac", **BUFFER}], ids=["ppo", "sac"])
def test_the_module_takes_raw_observations_and_has_their_gradient(options: dict[str, Any], tmp_path: Path) -> None:
    policy = ss.load(run_of(tmp_path / "run", "Pendulum-v1", **options))
    obs = torch.tensor([[0.3, -0.2, 0.1]], requires_grad=True)
    action = policy.as_module()(obs)
    action.sum().backward()
    point, step = obs.detach().numpy()[0], 1e-3 * np.eye(3, dtype=np.float32)
    assert action[0].item() == pytest.approx(policy.act(point)[0], abs=1e-5) == policy.distribution(point).mean[0]
    slopes = (policy.act(point + step) - policy.act(point - step))[:, 0] / 2e-3
    assert np.abs(slopes).max() > 0.01
    assert obs.grad[0].numpy() == pytest.approx(slopes, abs=5e-3)


def test_a_distribution_reads_the_hidden_state_and_leaves_it(tmp_path: Path) -> None:
    policy = ss.load(run_of(tmp_path / "run", "Pendulum-v1", net={"core": "lstm"}))
    obs = np.float32([0.3, -0.2, 0.1])
    policy.reset()
    actions = []
    for _ in range(3):
        means = [policy.distribution(obs).mean[0] for _ in range(2)]
        actions.append(policy.act(obs)[0])
        assert means == [actions[-1]] * 2
    assert len(set(actions)) == 3


def begin_episode(policy: ss.Policy) -> ss.Policy:
    policy.reset()
    return policy


def assert_bad_readings_are_skipped(begin: Any) -> None:
    good = {"temperature": np.float32([0.5]), "demand": np.float32([0.2])}
    plain, disturbed = begin(), begin()
    expected = [plain(good, None)[0] for _ in range(4)]
    assert len(set(expected)) == 4
    for reading, action in zip((np.nan, np.inf, -np.inf, np.nan), expected, strict=True):
        with pytest.raises(ValueError, match="finite"):
            disturbed(good | {"demand": np.float32([reading])}, None)
        assert disturbed(good, None)[0] == action


@pytest.mark.heavy
@pytest.mark.parametrize("format", ["policy", "numpy", "c", "onnx", TORCH_FORMAT])
@pytest.mark.exhaustive(keep=2)
def test_a_reading_that_is_not_finite_is_an_error_and_leaves_the_state(format: str, tmp_path: Path) -> None:
    if format == "c" and not shutil.which("cc"):
        pytest.skip("needs a C compiler")
    run = run_of(tmp_path / "run", "Boiler", Boiler, net={"core": "lstm"})
    file = Path(ss.export(run, format, out=tmp_path / "policy", env=Boiler).file)
    if format == "policy":
        assert_bad_readings_are_skipped(lambda: begin_episode(ss.load(file)).act)
    else:
        assert_bad_readings_are_skipped(open_export(file, format, ss.load(run)))


@pytest.mark.trains
def test_such_a_reading_does_not_reach_the_controller(tmp_path: Path) -> None:
    run = ss.train(Boiler, base=Integrator, total_steps=200, workers=1, verdict=False, run=tmp_path, show="none")
    for which in ("", "last"):
        policy = begin_episode(ss.load(run, which))
        obs = {"temperature": np.float32([54]), "demand": np.float32([0.2])}
        expected = [policy.act(obs)[0] for _ in range(2)]
        policy.reset()
        policy.act(obs)
        with pytest.raises(ValueError, match=r"obs\['temperature'\]\[0\] is 1e\+300, not a finite float32"):
            policy.act(obs | {"temperature": [1e300]})
        assert policy.act(obs)[0] == expected[1] != expected[0]


def make_rewardless() -> gym.Env:
    return gym.wrappers.TransformReward(gym.make("CartPole-v1"), lambda _: 0.0)


@pytest.mark.trains
@pytest.mark.parametrize("algorithm", ["ppo", pytest.param("dqn", marks=pytest.mark.slow)])
def test_a_run_that_has_had_no_reward_has_values(algorithm: str, tmp_path: Path) -> None:
    options = {"total_steps": 300, "backend": "thread", "normalize_rewards": True, "verdict": False, "show": "none"}
    policy = ss.load(ss.train(make_rewardless, algorithm=algorithm, workers=1, run=tmp_path, **options))
    found = policy.distribution(np.ones(4))
    assert np.isfinite(found.value if algorithm == "ppo" else found.q_values).all()
    assert policy.as_module()(torch.ones(1, 4)).item() == policy.act(np.ones(4))
