"""`init`: a run starts from the weights of a run, a file or a Stable-Baselines3 zip."""

from __future__ import annotations

import io
import pickle
import shutil
import zipfile
from pathlib import Path
from typing import Any

import gymnasium as gym
import numpy as np
import pytest
import torch
from goal_envs import Reach
from gymnasium import spaces
from harness import command
from random_runs import Parts

import slipstream as ss

SMALL: dict[str, Any] = {"total_steps": 300, "workers": 1, "show": "none"}
STILL: dict[str, Any] = {**SMALL, "algo.learning_rate": 1e-30}  # the weights stay those of the source


@pytest.fixture(scope="module")
def source(tmp_path_factory: pytest.TempPathFactory) -> Path:
    options: dict[str, Any] = {"net": {"hidden": [24], "activation": "relu"}, "normalize_observations": True}
    return ss.train(
        "CartPole-v1", run=tmp_path_factory.mktemp("s") / "r", **options, **SMALL | {"total_steps": 5000}
    ).directory


@pytest.mark.slow
@pytest.mark.trains
@pytest.mark.parametrize("form", ["run", "checkpoint", "file"])
def test_weights_and_statistics_are_taken(form: str, source: Path, tmp_path: Path) -> None:
    old = ss.load(source)
    init = {"run": source, "checkpoint": old.checkpoint, "file": old.save(tmp_path / "p.safetensors")}[form]
    new = ss.load(ss.train("CartPole-v0", init=init, run=tmp_path / "r", **STILL))
    assert np.allclose(new._flat.weights, old._flat.weights, atol=1e-12)
    assert new._moments[0] > old._moments[0] > 4000  # the count of observations
    assert new.steps < 1000


@pytest.mark.trains
def test_another_algorithm_takes_the_policy_and_says_so(source: Path, tmp_path: Path) -> None:
    flags = ["--algo", "dqn", "--algo.no-dueling", "--total-steps", 200, "--run", tmp_path / "r"]
    done = command("train", "CartPole-v1", "--init", source, *flags)
    assert done.code == 0, done.err
    assert "taken: the policy, the observation statistics; fresh:" in done.out + done.err
    assert "the optimizer, the replay buffer" in done.out + done.err


@pytest.mark.trains
def test_a_mismatch_names_both(source: Path, tmp_path: Path) -> None:
    with pytest.raises(ss.ConfigError, match=r"torso.layers.0.weight is \[24, 4\] in .*, and \[24, 6\] in this run"):
        ss.train("Acrobot-v1", init=source, run=tmp_path / "a", **SMALL)
    with pytest.raises(ss.ConfigError, match=r"net.activation is relu in .*, and tanh in this run"):
        ss.train("CartPole-v1", init=source, run=tmp_path / "b", net={"activation": "tanh"}, **SMALL)
    with pytest.raises(ss.ConfigError, match=r"init: .*nothing does not exist"):
        ss.train("CartPole-v1", init=tmp_path / "nothing", run=tmp_path / "c", **SMALL)


@pytest.mark.guarantee
@pytest.mark.trains
@pytest.mark.smoke
def test_the_run_replays_and_resumes_without_the_source(source: Path, tmp_path: Path) -> None:
    copy = shutil.copytree(source, tmp_path / "source")
    run = ss.train("CartPole-v1", init=copy, run=tmp_path / "r", record=True, **SMALL | {"workers": 2})
    shutil.rmtree(copy)
    assert command("replay", run.directory).code == 0
    assert ss.resume(run, total_steps=1500, show="none").steps >= 1500


@pytest.mark.trains
def test_a_copied_checkpoint_is_pointed_to_init(source: Path, tmp_path: Path) -> None:
    with pytest.raises(ss.ConfigError, match=r"--init .*model"):
        ss.resume(shutil.copytree(ss.load(source).checkpoint, tmp_path / "model"))


class Shifted(Parts):
    observation_space = spaces.Box(0, 255, (5,), np.uint8)
    action_space = spaces.Box(np.float32([0, -30]), np.float32([2, 10]))


class Pictures(Parts):
    observation_space = spaces.Box(0, 255, (40, 44, 3), np.uint8)
    action_space = spaces.Discrete(5)


class Entries(Parts):
    observation_space = spaces.Dict({"b": spaces.Discrete(3), "a": spaces.Box(-1, 1, (2, 2))})
    action_space = spaces.MultiDiscrete([3, 4])


@pytest.mark.trains
@pytest.mark.exhaustive(keep=3)
@pytest.mark.parametrize(
    ("name", "policy", "env", "kwargs"),
    [
        ("PPO", "MlpPolicy", "CartPole-v1", {}),
        ("PPO", "MlpPolicy", Shifted, {"net_arch": [16], "activation_fn": torch.nn.ReLU}),
        ("A2C", "MultiInputPolicy", Entries, {}),
        ("PPO", "CnnPolicy", Pictures, {}),
        ("DQN", "CnnPolicy", Pictures, {}),
        ("DQN", "MlpPolicy", "Acrobot-v1", {}),
        ("SAC", "MultiInputPolicy", Reach, {"net_arch": [32, 16]}),
        ("TD3", "MlpPolicy", "Pendulum-v1", {"net_arch": [32]}),
        ("TQC", "MlpPolicy", "Pendulum-v1", {"net_arch": [32]}),
    ],
)
def test_a_zip_gives_the_actions_of_the_original(
    name: str, policy: str, env: Any, kwargs: dict[str, Any], tmp_path: Path
) -> None:
    library = pytest.importorskip("sb3_contrib" if name == "TQC" else "stable_baselines3")
    made, buffer = gym.make(env) if isinstance(env, str) else env(), name not in ("PPO", "A2C")
    theirs = getattr(library, name)(
        policy, made, policy_kwargs=kwargs, seed=0, **({"buffer_size": 10} if buffer else {})
    )
    with torch.no_grad():
        for weight in theirs.policy.parameters():
            weight += 0.03 * torch.randn_like(weight)
    theirs.save(tmp_path / "model.zip")
    more = {"replay.capacity": 2000} if buffer else {"algo.rollout_steps": 8}
    ours = ss.load(
        ss.train(env, init=tmp_path / "model.zip", run=tmp_path / "r", **STILL | {"total_steps": 20}, **more)
    )
    assert ours.run.algorithm == name.lower().replace("a2c", "a3c")
    made.observation_space.seed(0)
    for obs in (made.observation_space.sample() for _ in range(50)):
        assert np.allclose(ours.act(obs), theirs.predict(obs, deterministic=True)[0], atol=1e-4)


class Planted:
    def __init__(self, path: Path) -> None:
        self.path = path

    def __reduce__(self) -> Any:
        return open, (str(self.path), "w")


def test_a_zip_is_not_unpickled(tmp_path: Path) -> None:
    with zipfile.ZipFile(inner := io.BytesIO(), "w") as archive:
        archive.writestr("archive/data.pkl", pickle.dumps({"weight": Planted(tmp_path / "ran")}, protocol=2))
    with zipfile.ZipFile(tmp_path / "model.zip", "w") as archive:
        archive.writestr("data", "{}")
        archive.writestr("policy.pth", inner.getvalue())
    with pytest.raises(ss.ConfigError, match="weight is no tensor"):
        ss.train("CartPole-v1", init=tmp_path / "model.zip", run=tmp_path / "r", **SMALL)
    assert not (tmp_path / "ran").exists()


def test_what_a_zip_cannot_bring_along_is_named(tmp_path: Path) -> None:
    sb3 = pytest.importorskip("stable_baselines3")
    vectors = sb3.common.vec_env
    normalized = vectors.VecNormalize(vectors.DummyVecEnv([lambda: gym.make("Pendulum-v1")]))
    for cause, model in {
        "VecNormalize": sb3.PPO("MlpPolicy", normalized, n_steps=64, n_epochs=1).learn(64),
        "use_sde": sb3.PPO("MlpPolicy", "Pendulum-v1", use_sde=True),
        "activation ELU": sb3.PPO("MlpPolicy", "Pendulum-v1", policy_kwargs={"activation_fn": torch.nn.ELU}),
    }.items():
        model.save(tmp_path / "model.zip")
        with pytest.raises(ss.ConfigError, match=f"cannot be imported.*{cause}"):
            ss.train("Pendulum-v1", init=tmp_path / "model.zip", run=tmp_path / "r", **SMALL)
