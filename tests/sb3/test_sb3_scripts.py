"""Scripts of Stable-Baselines3 train in their own objects, with that library's wrappers and callbacks."""

from __future__ import annotations

import csv
import os
import signal
from collections.abc import Iterator
from pathlib import Path
from typing import Any

import gymnasium as gym
import numpy as np
import pytest
import torch

from slipstream import sb3

pytest.importorskip("stable_baselines3")
SMALL = {"policy_kwargs": {"net_arch": [16]}, "seed": 0}


@pytest.fixture(autouse=True)
def elsewhere(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.chdir(tmp_path)


@pytest.fixture
def default_sigint() -> Iterator[None]:
    """A process that a shell has started in the background ignores SIGINT."""
    previous = signal.signal(signal.SIGINT, signal.default_int_handler)
    yield
    signal.signal(signal.SIGINT, previous)


class Copy(gym.Env):
    """Rewards the action that equals the observation, and keeps its level and action of each step."""

    observation_space = action_space = gym.spaces.Discrete(4)

    def __init__(self, level: str = "easy") -> None:
        self.level, self.levels, self.actions = level, [], []

    def reset(self, *, seed: Any = None, options: Any = None) -> Any:
        super().reset(seed=seed)
        self.t, self.shown = 0, int(self.np_random.integers(4))
        return self.shown, {}

    def step(self, action: Any) -> Any:
        self.levels.append(self.level)
        self.actions.append(int(action))
        reward, self.t, self.shown = float(action == self.shown), self.t + 1, int(self.np_random.integers(4))
        return self.shown, reward, False, self.t >= 10, {"t": self.t}

    def action_masks(self) -> list[bool]:
        return [True, False, True, False]


@pytest.mark.trains
def test_factories_are_called_at_once_and_changes_between_calls_arrive() -> None:
    level = "train"
    env = sb3.DummyVecEnv([lambda: Copy(level)])
    level = "test"
    model = sb3.PPO("MlpPolicy", env, n_steps=32, batch_size=32, **SMALL).learn(64)
    before = model.trained._flat.weights.copy()
    env.set_attr("level", "hard")
    model.learning_rate = 1e-12
    model.learn(64, reset_num_timesteps=False)
    assert env.get_attr("levels") == [["train"] * 64 + ["hard"] * 64]
    assert model.num_timesteps == 128
    assert np.allclose(model.trained._flat.weights, before, atol=1e-8)


@pytest.mark.trains
@pytest.mark.parametrize("name", ["A2C", "DQN"])
def test_a_callback_sees_each_step_logs_and_stops(name: str) -> None:
    times = []

    class Mine(sb3.BaseCallback):
        def _on_step(self) -> bool:
            times.append(self.locals["infos"][0]["t"])
            self.logger.record("mine/steps", len(self.training_env.get_attr("levels")[0]))
            return self.num_timesteps < 50

    model = getattr(sb3, name)("MlpPolicy", Copy(), **SMALL)
    model.set_logger(sb3.configure("logs", ["csv"]))
    assert model.learn(1000, Mine(), log_interval=1).num_timesteps == 50
    assert times == [*range(1, 11)] * 5
    assert "40" in [row["mine/steps"] for row in csv.DictReader(Path("logs/progress.csv").read_text().splitlines())]


@pytest.mark.trains
def test_the_wrappers_of_the_library_see_the_training() -> None:
    env = sb3.VecNormalize(sb3.VecFrameStack(sb3.make_vec_env("Pendulum-v1", 2, monitor_dir="logs"), 2))
    model = sb3.PPO("MlpPolicy", env, n_steps=200, **SMALL).learn(800)
    model.get_vec_normalize_env().save("statistics.pkl")
    assert sb3.VecNormalize.load("statistics.pkl", env.venv).obs_rms.count == pytest.approx(802, abs=0.01)
    assert sb3.load_results("logs").l.tolist() == [200] * 4
    assert sb3.evaluate_policy(model, env, 2)[0] < -500  # the rewards of Monitor, not the normalized ones


@pytest.mark.guarantee
@pytest.mark.trains
@pytest.mark.parametrize("in_workers", [True, False])
@pytest.mark.usefixtures("default_sigint")
def test_ctrl_c_is_a_keyboard_interrupt_and_keeps_the_training(in_workers: bool) -> None:
    class CtrlC:
        pressed = False

        def on_update(self, progress: Any) -> None:
            if progress.steps > 500 and not self.pressed:
                self.pressed = True
                os.kill(os.getpid(), signal.SIGINT)

    model = sb3.PPO("MlpPolicy", "CartPole-v1" if in_workers else Copy(), n_steps=64, **SMALL)
    before = model.trained._flat.weights.copy()
    with pytest.raises(KeyboardInterrupt):
        model.learn(10**7, CtrlC())
    model.save("model")
    assert (loaded := sb3.PPO.load("model")).num_timesteps > 500
    assert not np.array_equal(loaded.trained._flat.weights, before)


@pytest.mark.trains
def test_dqn_learns_from_the_first_step() -> None:
    model = sb3.DQN("MlpPolicy", Copy(), gamma=0.4, learning_rate=0.002, learning_starts=0, seed=0).learn(3000)
    assert model.predict(np.arange(4), deterministic=True)[0].tolist() == [0, 1, 2, 3]


@pytest.mark.trains
def test_action_noise_is_added_in_training_only() -> None:
    taken = []
    noise = sb3.OrnsteinUhlenbeckActionNoise(np.full(1, 9.0), np.full(1, 0.1), initial_noise=np.full(1, 9.0))
    model = sb3.DDPG("MlpPolicy", "Pendulum-v1", action_noise=noise, learning_starts=0, batch_size=8, **SMALL)
    model.learn(40, lambda known, _: taken.append(known["actions"].item()) or True)
    assert taken == [2.0] * 40
    assert np.ptp(model.predict(np.zeros((20, 3), np.float32))[0]) < 1e-6


@pytest.mark.trains
def test_maskable_ppo_takes_only_valid_actions() -> None:
    model = sb3.MaskablePPO("MlpPolicy", env := Copy(), n_steps=64, **SMALL).learn(128)
    assert set(env.actions) == {0, 2}
    assert model.predict(0, action_masks=np.array([False, False, False, True]))[0] == 3


@pytest.mark.trains
def test_recurrent_ppo_carries_its_state() -> None:
    model = sb3.RecurrentPPO("MlpLstmPolicy", "Pendulum-v1", n_steps=64, policy_kwargs={"lstm_hidden_size": 8})
    obs = np.ones((1, 3), np.float32)
    first, state = model.learn(64).predict(obs, deterministic=True)
    assert model.predict(obs, state, np.array([False]), True)[0] != first
    assert model.predict(obs, state, np.array([True]), True)[0] == first


def test_the_policy_is_a_module_of_the_library_whose_changes_come_back() -> None:
    kwargs = {"net_arch": {"pi": [8], "vf": [16, 4]}, "ortho_init": False}
    model, obs = sb3.PPO("MlpPolicy", "Pendulum-v1", policy_kwargs=kwargs, seed=0), torch.zeros(1, 3)
    before = model.predict(obs.numpy(), deterministic=True)[0].item()
    assert model.policy(obs, deterministic=True)[0].item() == pytest.approx(before, abs=1e-5)
    assert model.policy.value_net.in_features == 4
    model.policy.action_net.bias.data += 0.25
    assert model.predict(obs.numpy(), deterministic=True)[0].item() == pytest.approx(before + 0.25, abs=1e-5)


def test_what_is_missing_names_the_way() -> None:
    model = sb3.DQN("MlpPolicy", "CartPole-v1")
    assert not hasattr(model, "replay_buffer")
    with pytest.raises(ValueError, match=r"slipstream\.resume"):
        model.load_replay_buffer("file")
    theirs = pytest.importorskip("stable_baselines3.common.callbacks")
    with pytest.raises(ValueError, match="checkpoints hold the replay buffer"):
        model.learn(1, theirs.CallbackList([theirs.CheckpointCallback(1, "saved", save_replay_buffer=True)]))
    with pytest.raises(ValueError, match="the nearest is callback"):
        model.learn(1, callbacks=[])
