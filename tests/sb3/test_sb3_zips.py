"""Models that Stable-Baselines3 has trained act alike after `load`, and keep their hyperparameters."""

from __future__ import annotations

from pathlib import Path

import numpy as np
import pytest

from slipstream import sb3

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
    with pytest.warns(UserWarning, match="learning_rate of the file cannot be read"):
        model = sb3.PPO.load("model")
    assert (model.gamma, model.clip_range) == (0.9, 0.05)


def test_save_writes_the_given_name_and_keeps_a_zip_of_the_library() -> None:
    model = sb3.PPO("MlpPolicy", "CartPole-v1", gamma=0.5)
    model.save("ours.zip")
    Path("ours.safetensors").unlink()
    assert sb3.PPO.load("ours.zip").gamma == 0.5
    original.PPO("MlpPolicy", "CartPole-v1").save("theirs")
    with pytest.warns(UserWarning, match="is kept"):
        model.save("theirs.zip")
    assert (original.PPO.load("theirs").gamma, sb3.PPO.load("theirs").gamma) == (0.99, 0.5)
