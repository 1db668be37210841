"""The classes of `slipstream.sb3` take Stable-Baselines3's arguments, and ignore none."""

from __future__ import annotations

import inspect
from pathlib import Path
from typing import Any

import gymnasium as gym
import numpy as np
import pytest
import torch
from goal_envs import Reach

import slipstream as ss
from slipstream import sb3
from slipstream.config.files import load_config
from slipstream.schedule import learning_rate

NAMES = ["PPO", "A2C", "DQN", "SAC", "TD3", "TQC"]


@pytest.fixture(autouse=True)
def elsewhere(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.chdir(tmp_path)


def small(name: str, **more: Any) -> Any:
    env = "CartPole-v1" if name in NAMES[:3] else "Pendulum-v1"
    own = {"PPO": {"n_steps": 64}, "A2C": {}}.get(name, {"buffer_size": 5000, "batch_size": 16})
    return getattr(sb3, name)("MlpPolicy", env, **{"policy_kwargs": {"net_arch": [16]}, "seed": 1, **own, **more})


def options(model: Any) -> Any:
    return load_config(model.result.directory / "config.yaml")


def predictions(model: Any) -> np.ndarray:
    batch = np.random.default_rng(0).normal(size=(50, *model.observation_space.shape)).astype(np.float32)
    return model.predict(batch, deterministic=True)[0]


@pytest.mark.parametrize("name", NAMES)
def test_the_arguments_and_defaults_are_those_of_the_library(name: str) -> None:
    library = pytest.importorskip("sb3_contrib" if name == "TQC" else "stable_baselines3")
    theirs, ours = (dict(inspect.signature(getattr(module, name)).parameters) for module in (library, sb3))
    del theirs["_init_setup_model"], ours["options"]
    assert {key: p.default for key, p in theirs.items()} == {key: ours[key].default for key in theirs}
    positional = [key for key, p in ours.items() if p.kind is not p.KEYWORD_ONLY]
    assert positional == list(theirs)[: len(positional)]


@pytest.mark.trains
@pytest.mark.exhaustive(keep=2)
@pytest.mark.parametrize("name", NAMES)
def test_learn_save_load_and_learn_again(name: str) -> None:
    model = small(name, gamma=0.9)
    before = model.trained._flat.weights.copy()
    assert model.learn(256) is model
    assert 256 <= model.num_timesteps < 400
    assert not np.array_equal(model.trained._flat.weights, before)
    model.save("model")
    loaded = type(model).load("model")
    assert (loaded.gamma, loaded.num_timesteps) == (0.9, model.num_timesteps)
    assert np.array_equal(predictions(loaded), predictions(model))
    loaded.set_env(model.get_env())
    loaded.learn(128, reset_num_timesteps=False)
    assert loaded.num_timesteps >= model.num_timesteps + 128
    assert (options(loaded).algo.gamma, options(loaded).net.hidden) == (0.9, (16,))


@pytest.mark.trains
def test_learn_continues_one_run() -> None:
    model = small("PPO", learning_rate=lambda left: 1e-3 * left**2, tensorboard_log="logs").learn(256)
    assert learning_rate(options(model).algo, 128, 256) == pytest.approx(2.5e-4)
    first = model.num_timesteps
    before = model.learn(256, reset_num_timesteps=False).num_timesteps
    assert before == model.result.steps >= first + 256
    assert model.learn(128).num_timesteps == model.result.steps - before >= 128
    assert learning_rate(options(model).algo, before + 64, before + 128) == pytest.approx(2.5e-4, rel=0.01)
    assert model.result.directory.resolve() == Path("logs/PPO_1").resolve()
    assert list(Path("logs/PPO_1").rglob("*tfevents*"))


@pytest.mark.trains
@pytest.mark.smoke
def test_ppo_learns_and_both_evaluations_agree() -> None:
    evaluation = pytest.importorskip("stable_baselines3.common.evaluation")
    model = sb3.PPO("MlpPolicy", sb3.make_vec_env("CartPole-v1", 2, seed=0), n_steps=256, seed=0).learn(15_000)
    found = []
    for evaluate in (sb3.evaluate_policy, evaluation.evaluate_policy):
        env = gym.make("CartPole-v1")
        env.reset(seed=3)
        found.append(evaluate(model, env, 5, warn=False))
    assert found[0] == pytest.approx(found[1])
    assert found[0][0] > 100  # an untrained policy: about 10


@pytest.mark.trains
def test_callbacks_evaluate_save_and_stop() -> None:
    stop = sb3.StopTrainingOnRewardThreshold(100)
    evaluation = sb3.EvalCallback(gym.make("CartPole-v1"), stop, eval_freq=1000, best_model_save_path="b", log_path="b")
    model = sb3.PPO("MlpPolicy", "CartPole-v1", n_steps=256, seed=0)
    model.learn(2_000_000, sb3.CallbackList([evaluation, sb3.CheckpointCallback(500, "saved")]))
    assert model.num_timesteps < 1_000_000
    assert np.load("b/evaluations.npz")["results"][-1].mean() == evaluation.best_mean_reward >= 100
    assert sb3.PPO.load("b/best_model").num_timesteps == evaluation.evaluations_timesteps[-1]
    assert ss.load(next(Path("saved").glob("rl_model_*_steps.safetensors"))).steps >= 500


@pytest.mark.trains
def test_hindsight_by_the_class_of_the_replay_buffer() -> None:
    kwargs = {"n_sampled_goal": 3, "goal_selection_strategy": "final"}
    model = sb3.SAC(
        "MultiInputPolicy", Reach(), replay_buffer_class=sb3.HerReplayBuffer, replay_buffer_kwargs=kwargs, batch_size=8
    )
    replay = options(model.learn(200)).replay
    assert (replay.hindsight, replay.relabelled) == ("final", 0.75)
    assert Reach().action_space.contains(model.predict(Reach().reset()[0])[0])


class Extractor(sb3.BaseFeaturesExtractor):
    def __init__(self, observation_space: gym.spaces.Box, features_dim: int) -> None:
        super().__init__(observation_space, features_dim)
        self.convolution = torch.nn.Conv2d(observation_space.shape[0], features_dim, 21, 21)

    def forward(self, x: torch.Tensor) -> torch.Tensor:
        assert x.max() <= 1
        return self.convolution(x).mean((2, 3))


@pytest.mark.trains
def test_a_feature_extractor_is_trained_and_asked_for() -> None:
    kwargs = {"features_extractor_class": Extractor, "features_extractor_kwargs": {"features_dim": 6}}
    model = sb3.PPO("CnnPolicy", "slipstream/Catch-v0", n_steps=64, policy_kwargs=kwargs, seed=0)
    before = model.trained.network.torso.extractor.convolution.weight.clone()
    assert not torch.equal(model.learn(128).trained.network.torso.extractor.convolution.weight, before)
    model.save("model")
    with pytest.raises(ss.ConfigError, match=r"Extractor.*custom_objects"):
        sb3.PPO.load("model")
    loaded = sb3.PPO.load("model", custom_objects={"policy_kwargs": kwargs})
    assert np.array_equal(loaded.trained._flat.weights, model.trained._flat.weights)


@pytest.mark.parametrize(
    ("name", "arguments", "nearest"),
    [
        ("PPO", {"use_sde": True}, "correlated_noise"),
        ("A2C", {"policy_kwargs": {"optimizer_class": torch.optim.SGD}}, "'optimizer'"),
        ("DQN", {"train_freq": (1, "episode")}, "in steps"),
        ("DQN", {"policy_kwargs": {"activation_fn": torch.nn.PReLU}}, "without parameters"),
        ("SAC", {"learning_rat": 1}, "options="),
        ("TQC", {"replay_buffer_class": list}, "sampler"),
    ],
)
def test_an_argument_without_an_equivalent_raises(name: str, arguments: dict[str, Any], nearest: str) -> None:
    with pytest.raises(ss.ConfigError, match=f"has no equivalent.*{nearest}"):
        small(name, **arguments)


def test_a_file_restores_harmless_options_and_learn_asks_for_the_others() -> None:
    small("PPO", options={"algo": {"epsilon": 1e-3, "optimizer": "rmsprop"}, "explore": "counts"}).save("model")
    with pytest.raises(ss.ConfigError, match=r"options=\{'explore'"):
        sb3.PPO.load("model", "CartPole-v1").learn(0)
    options = sb3.PPO.load("model", "CartPole-v1", options={"explore": "counts"}).learn(0).options
    assert options["algo.optimizer"] == "rmsprop"
    assert options["algo.epsilon"] == 1e-3
