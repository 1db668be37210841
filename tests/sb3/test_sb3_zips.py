"""Models that Stable-Baselines3 has trained act alike after `load`, and keep their hyperparameters."""

from __future__ import annotations

from pathlib import Path

import gymnasium as gym
import numpy as np
import pytest
import torch

import slipstream as ss
from slipstream import sb3
from slipstream.assembly.fine_tuning import source
from slipstream.sb3 import policy_view

original = pytest.importorskip("stable_baselines3")
zips = pytest.importorskip("benchmarks.versus.sb3_zips")


@pytest.fixture(autouse=True)
def elsewhere(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.chdir(tmp_path)


@pytest.mark.trains
@pytest.mark.filterwarnings("ignore")
@pytest.mark.parametrize(
    "title",
    [
        "PPO, vector, two widths",
        "SAC, vector, two widths",
        "PPO, image in a dict",
        "DQN, bytes",
        "TD3, dict",
        "TQC, vector",
        "MaskablePPO, vector",
    ],
)
def test_a_trained_model_acts_alike_and_trains_on(title: str) -> None:
    model, env = zips.compare(title)
    before = model.trained._flat.weights.copy()
    model.set_env(env)
    assert 0 < np.abs(model.learn(32).trained._flat.weights - before).max() < 0.1


def test_hyperparameters_are_kept_or_named() -> None:
    original.PPO("MlpPolicy", "CartPole-v1", gamma=0.9, clip_range=0.05, learning_rate=lambda left: left).save("model")
    model = sb3.PPO.load("model", env="CartPole-v1")
    assert (model.gamma, model.clip_range) == (0.9, 0.05)
    model.save("again")
    for each in (model, sb3.PPO.load("again", env="CartPole-v1")):
        with pytest.raises(ss.ConfigError, match=r"custom_objects=\{'learning_rate'"):
            each.learn(0)
    model.learning_rate = 1e-5
    model.learn(0)
    assert sb3.PPO.load("model", "CartPole-v1", custom_objects={"learning_rate": 1e-5}).learn(0).learning_rate == 1e-5


def test_an_optimizer_without_an_equivalent_is_not_replaced_in_silence() -> None:
    original.PPO("MlpPolicy", "CartPole-v1", policy_kwargs={"optimizer_class": torch.optim.SGD}).save("model")
    with pytest.raises(ss.ConfigError, match=r"options={'algo\.optimizer'"):
        sb3.PPO.load("model", "CartPole-v1").learn(0)
    sb3.PPO.load("model", "CartPole-v1", options={"algo": {"optimizer": "sgd"}}).learn(0)


def test_init_refuses_an_off_policy_zip_that_needs_normalization() -> None:
    env = sb3.VecNormalize(sb3.make_vec_env("Pendulum-v1", seed=0))
    model = original.SAC("MlpPolicy", env, buffer_size=10, policy_kwargs={"net_arch": [4]})
    model._last_original_obs = model._last_obs = np.float32([[1, 0, 0]])
    model.save("model")
    source.read("model.zip")
    env.save("statistics.pkl")
    with pytest.raises(ss.ConfigError, match=r"VecNormalize in statistics\.pkl"):
        source.read("model.zip")
    Path("statistics.pkl").unlink()
    model._last_obs = np.float32([[1.4, 0, 0]])
    model.save("model")
    with pytest.raises(ss.ConfigError, match="it has VecNormalize"):
        source.read("model.zip")


def test_a_maskable_policy_takes_masks_without_sb3_contrib(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(policy_view, "is_installed", lambda name: name != "sb3_contrib")
    env = gym.make("CartPole-v1")
    env.action_masks = lambda: [True, True]
    policy = sb3.MaskablePPO("MlpPolicy", env).policy
    obs, masks = torch.zeros(2, 4), np.eye(2, dtype=bool)
    assert policy.get_distribution(obs, action_masks=masks).distribution.probs.tolist() == masks.tolist()
    assert policy(obs, action_masks=masks)[0].tolist() == [0, 1]
    assert policy.evaluate_actions(obs, torch.arange(2), action_masks=masks)[1].tolist() == [0, 0]
    assert policy.get_distribution(obs).distribution.probs.min() > 0.4


def test_save_writes_the_given_name_and_keeps_a_zip_of_the_library() -> None:
    model = sb3.PPO("MlpPolicy", "CartPole-v1", gamma=0.5)
    model.save("ours.zip")
    Path("ours.safetensors").unlink()
    assert sb3.PPO.load("ours.zip").gamma == 0.5
    original.PPO("MlpPolicy", "CartPole-v1").save("theirs")
    with pytest.warns(UserWarning, match="is kept"):
        model.save("theirs.zip")
    assert (original.PPO.load("theirs").gamma, sb3.PPO.load("theirs").gamma) == (0.99, 0.5)
