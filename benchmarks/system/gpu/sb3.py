"""Stable-Baselines3's PPO with TF32, on ale-py's pool of threads, which is faster than its own `SubprocVecEnv`."""

from __future__ import annotations

import time
from typing import Any

import torch
from stable_baselines3 import PPO
from stable_baselines3.common.callbacks import BaseCallback
from stable_baselines3.common.vec_env import VecEnv

from benchmarks.system.gpu.emulator import GAMES_PER_CORE, make_pong
from benchmarks.system.gpu.graph_loop import EPOCHS, MINIBATCHES
from benchmarks.system.gpu.sides import Json, list_cores


class Pool(VecEnv):
    """Pong as Stable-Baselines3 takes it."""

    def __init__(self, games: int, threads: int) -> None:
        self.env = make_pong(games, threads)
        super().__init__(games, self.env.single_observation_space, self.env.single_action_space)

    def reset(self) -> Any:
        return self.env.reset()[0]

    def step_async(self, actions: Any) -> None:
        self.env.send(actions)

    def step_wait(self) -> Any:
        obs, rewards, terminated, truncated, _ = self.env.recv()
        return obs, rewards.astype("float32"), terminated | truncated, [{} for _ in rewards]

    def get_attr(self, attr_name: str, indices: Any = None) -> list[None]:
        return [None] * self.num_envs

    def env_is_wrapped(self, wrapper_class: Any, indices: Any = None) -> list[bool]:
        return [False] * self.num_envs

    def set_attr(self, *_: Any, **__: Any) -> None:
        raise NotImplementedError

    def env_method(self, *_: Any, **__: Any) -> Any:
        raise NotImplementedError

    def close(self) -> None:
        self.env.close()


class Clock(BaseCallback):
    """Notes the end of each round, and stops after so many seconds of whole rounds."""

    def __init__(self, seconds: float) -> None:
        super().__init__()
        self.seconds = seconds
        self.marks: list[float] = []

    def _on_rollout_start(self) -> None:
        if self.num_timesteps:
            self.marks.append(time.perf_counter())

    def _on_step(self) -> bool:
        return len(self.marks) < 2 or self.marks[-1] < self.marks[0] + self.seconds


def measure(seconds: float, device: str, batch: int) -> Json:
    """Return the steps/s of whole rounds after the first."""
    torch.backends.cudnn.benchmark = True
    torch.set_float32_matmul_precision("high")
    cores = len(list_cores())
    games = GAMES_PER_CORE * cores
    steps = batch // games
    minibatch = steps * games // MINIBATCHES
    model = PPO("CnnPolicy", Pool(games, cores), n_steps=steps, batch_size=minibatch, n_epochs=EPOCHS, device=device)
    assert model.device.type == torch.device(device).type, "it has fallen back to the CPU"
    if model.device.type != "cpu":
        torch.set_num_threads(1)  # the cores are the emulator's
    model.learn(10**9, clock := Clock(seconds))
    speed = (len(clock.marks) - 1) * steps * games / (clock.marks[-1] - clock.marks[0])
    return {"speed": speed, "note": f"{games} games, batch {steps * games}, minibatch {minibatch}"}
