"""Error features, and MBPG as the clone of a controller."""

from __future__ import annotations

from pathlib import Path
from typing import Any

import gymnasium as gym
import numpy as np
import pytest
from deployments import play_seeds
from export_formats import TORCH_FORMAT
from exported import open_export
from gymnasium.spaces import Box, Dict, Discrete

import slipstream as ss
from slipstream.envs.core.error_features import ErrorFeature, ErrorFeatures
from slipstream.learners.model_based.dataset import Scales, standardize_errors
from slipstream.nets.soft_logarithm import compress
from slipstream.training.features.residual.errors import describe_error_features, find_error_features

SMALL = {"model_updates": 40, "policy_updates": 15, "horizon": 8, "model_width": 32, "width": 32, "gamma": 0.9}
ALONE = {"algorithm": "mbpg", "residual.form": "none", "workers": 1, "show": "none"}


class Lift(gym.Env):
    """The floor varies by hundreds of metres, and the reward is about the last one."""

    observation_space = Dict(floor=Box(0, 2_000, (1,)), height=Box(0, 2_000, (1,)))
    action_space = Box(-1, 1, (1,))

    def reset(self, *, seed: int | None = None, options: Any = None) -> Any:
        super().reset(seed=seed)
        self.floor = self.np_random.uniform(200, 1_800)
        self.height = self.floor + self.np_random.uniform(-3, 3)
        self.time = 0
        return self.observe(), {}

    def step(self, action: np.ndarray) -> Any:
        self.height += float(action[0]) + self.np_random.normal(0, 0.02)
        self.time += 1
        return self.observe(), -abs(self.height - self.floor), False, self.time == 30, {}

    def observe(self) -> dict[str, np.ndarray]:
        return {"floor": np.float32([self.floor]), "height": np.float32([self.height])}


def creep(obs: dict[str, np.ndarray]) -> np.ndarray:
    return 0.15 * (obs["floor"] - obs["height"])


def test_pairs_and_peaks_are_found_and_independent_features_are_not() -> None:
    rng = np.random.default_rng(0)
    targets = np.repeat(rng.uniform(500, 2_000, 5), 100)
    peaked = 3 + rng.standard_t(1, 500) / 100
    x = np.column_stack([rng.normal(size=500), targets + rng.normal(size=500), peaked, rng.normal(size=500), targets])
    space = Dict(mode=Discrete(2), x=Box(-np.inf, np.inf, (5,)))
    found = find_error_features(space, [{"mode": step % 2, "x": row} for step, row in enumerate(x)])
    assert [(each.feature, each.set_point, each.width > 0) for each in found] == [
        (3, 6, False),
        (3, 6, True),
        (4, -1, True),
    ]
    assert found[2].centre == pytest.approx(3, abs=0.01)
    assert describe_error_features([each.to_text() for each in found], space) == (
        "the errors x[1] - x[4], also on a logarithmic scale, and x[2] on a logarithmic scale"
    )


def test_the_compression_rises_about_equally_in_each_decade() -> None:
    steps = np.diff(compress(np.array([1.0, 10.0, 100.0, 1_000.0])))
    assert steps.max() < 1.3 * steps.min()
    assert compress(np.array([-7.0])) == -compress(np.array([7.0]))


def test_the_model_derives_the_errors_that_the_encoder_does() -> None:
    errors = ErrorFeatures([each.to_text() for each in (ErrorFeature(0, 2), ErrorFeature(1, -1, 0.3, 0.01))])
    x = errors.extend(np.random.default_rng(0).normal(5, 2, (20, 3)).astype(np.float32))
    scales = Scales(x.mean(0), x.std(0), x.std(0), 0.0, 1.0)
    (i, j), (a, b, c, p, q, r) = standardize_errors(errors, scales)
    z = (x - scales.mean) / scales.obs
    u = a * z[:, i] + b * z[:, j] + c
    np.testing.assert_allclose(p * u + q * compress(u) + r, z[:, 3:], atol=1e-3)


@pytest.mark.trains
def test_mbpg_beats_the_controller_that_it_clones_and_its_export_needs_neither(tmp_path: Path) -> None:
    algo = SMALL | {"round_steps": 300, "warmup_steps": 600, "capacity": 3_000}
    run = ss.train(Lift, base=creep, algo=algo, total_steps=2_400, run=tmp_path, **ALONE)
    policy = ss.load(run)
    assert run.verdict.outcome == "won"
    assert run.verdict.mean > -3.5  # the controller has -10
    assert not policy.needs_base
    assert ss.replay(run).identical
    begin_episode = open_export(Path(ss.export(run, "numpy").file), "numpy", policy)
    assert np.mean(play_seeds(Lift(), run.verdict.seeds, begin_episode)) == pytest.approx(run.verdict.mean, 1e-3)


@pytest.mark.slow
def test_the_first_policy_is_the_clone(tmp_path: Path) -> None:
    algo = SMALL | {"warmup_steps": 900, "learning_rate": 1e-9}
    policy = ss.load(ss.train(Lift, base=creep, algo=algo, total_steps=900, run=tmp_path, **ALONE), "last")
    for error in (-2.0, -0.2, 1.0):
        obs = {"floor": np.float32([700]), "height": np.float32([700 + error])}
        policy.reset()
        assert policy.act(obs) == pytest.approx(creep(obs), abs=0.03)


@pytest.mark.slow
@pytest.mark.parametrize("options", [{"algorithm": "ppo", "residual.last_action": True}, {"algorithm": "sac"}])
def test_every_export_of_a_correction_has_the_errors(options: dict[str, Any], tmp_path: Path) -> None:
    run = ss.train(Lift, base=creep, error_features=True, total_steps=2_000, run=tmp_path, show="none", **options)
    policy = ss.load(run, "last")
    assert len(policy.description.errors) == 2
    for format in ("onnx", TORCH_FORMAT, "numpy", "c"):  # each is verified against the policy
        assert ss.export(policy.checkpoint, format, base=creep, env=Lift).difference < 1e-4
    obs = Lift().reset(seed=0)[0]
    saved = ss.load(policy.save(tmp_path / "policy.safetensors"), base=creep)
    saved.reset()
    policy.reset()
    assert saved.act(obs) == policy.act(obs)
