"""Stable-Baselines3 with the settings that rl-baselines3-zoo has for an environment: the other side of race.py.

Prints a list of (seconds, score), also when it is interrupted. An arm's clock rests while it is evaluated.
"""

from __future__ import annotations

import argparse
import json
import signal
import statistics
import time
from typing import Any

import numpy as np


def ppo(env: str, seed: int) -> Any:
    """PPO for HalfCheetah."""
    import torch
    from stable_baselines3 import PPO
    from stable_baselines3.common.env_util import make_vec_env
    from stable_baselines3.common.vec_env import VecNormalize

    torch.set_num_threads(1)  # with two it is slower, see mujoco.py
    network = {"pi": [256, 256], "vf": [256, 256]}
    return PPO(
        "MlpPolicy",
        VecNormalize(make_vec_env(env, 1, seed=seed), gamma=0.98),
        n_steps=512,
        batch_size=64,
        n_epochs=20,
        gamma=0.98,
        gae_lambda=0.92,
        learning_rate=2.0633e-5,
        ent_coef=0.000401762,
        clip_range=0.1,
        max_grad_norm=0.8,
        vf_coef=0.58096,
        seed=seed,
        device="cpu",
        policy_kwargs={"log_std_init": -2, "ortho_init": False, "activation_fn": torch.nn.ReLU, "net_arch": network},
    )


def games(env: str, seed: int, copies: int) -> Any:
    """Copies of an Atari game as it is usually prepared."""
    import ale_py
    import gymnasium as gym
    from stable_baselines3.common.env_util import make_atari_env
    from stable_baselines3.common.vec_env import VecFrameStack

    gym.register_envs(ale_py)
    return VecFrameStack(make_atari_env(env, n_envs=copies, seed=seed), n_stack=4)


def ppo_from_pixels(env: str, seed: int, threads: int = 2) -> Any:
    """PPO for Atari; its learning rate and clip fall to 0 within 10 million steps."""
    import torch
    from stable_baselines3 import PPO

    torch.set_num_threads(threads)  # two are half as fast again as one, see atari.py
    return PPO(
        "CnnPolicy",
        games(env, seed, 8),
        n_steps=128,
        n_epochs=4,
        batch_size=256,
        learning_rate=lambda left: 2.5e-4 * left,
        clip_range=lambda left: 0.1 * left,
        vf_coef=0.5,
        ent_coef=0.01,
        seed=seed,
        device="cpu",
    )


def timed(env: str) -> Any:
    """An arm that also sees how much time is left."""
    import gymnasium as gym
    import gymnasium_robotics
    from sb3_contrib.common.wrappers import TimeFeatureWrapper

    gym.register_envs(gymnasium_robotics)
    return TimeFeatureWrapper(gym.make(env))


def tqc(env: str, seed: int) -> Any:
    """TQC with hindsight for an arm, but for the sizes: 256 units for 512, and batches of 256 for 2,048."""
    import torch
    from sb3_contrib import TQC
    from stable_baselines3 import HerReplayBuffer

    torch.set_num_threads(2)  # a third faster than one
    return TQC(
        "MultiInputPolicy",
        timed(env),
        replay_buffer_class=HerReplayBuffer,
        buffer_size=1_000_000,
        batch_size=256,
        replay_buffer_kwargs={"goal_selection_strategy": "future", "n_sampled_goal": 4},
        gamma=0.95,
        tau=0.05,
        learning_rate=1e-3,
        learning_starts=1_000,
        seed=seed,
        device="cpu",
        policy_kwargs={"net_arch": [256, 256, 256], "n_critics": 2},
    )


MODELS = {"HalfCheetah-v5": ppo, "PongNoFrameskip-v4": ppo_from_pixels, "FetchPush-v4": tqc}


def successes(model: Any, env: Any, episodes: int) -> float:
    """The share of episodes that reach their goal with the likeliest actions."""
    found = []
    for _ in range(episodes):
        (obs, _), over = env.reset(), False
        while not over:
            obs, _, ended, cut, info = env.step(model.predict(obs, deterministic=True)[0])
            over = ended or cut
        found.append(info["is_success"])
    return float(np.mean(found))


def main() -> None:
    """Train until the mean of the last scores is enough, or the time is over."""
    from stable_baselines3.common.callbacks import BaseCallback

    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--env", required=True, choices=MODELS)
    parser.add_argument("--seed", type=int, required=True)
    parser.add_argument("--seconds", type=float, required=True)
    parser.add_argument("--enough", type=float, default=float("inf"))
    parser.add_argument("--last", type=int, default=1, help="scores whose mean is to be enough")
    parser.add_argument("--every", type=int, default=0, help="steps between evaluations; 0: episodes of training count")
    parser.add_argument("--episodes", type=int, default=50, help="of an evaluation")
    a = parser.parse_args()
    apart = timed(a.env) if a.every else None
    curve: list[tuple[float, float]] = []

    class Clock(BaseCallback):
        """Notes the scores, and ends the run."""

        def _on_training_start(self) -> None:
            self.first = time.monotonic()

        def _on_rollout_start(self) -> None:
            if apart is None and (ended := self.model.ep_info_buffer):
                curve.append((time.monotonic() - self.first, statistics.mean(float(e["r"]) for e in ended)))

        def _on_step(self) -> bool:
            now = time.monotonic()
            if apart is not None and self.num_timesteps % a.every == 0:
                curve.append((now - self.first, successes(self.model, apart, a.episodes)))
                self.first += time.monotonic() - now
            last = [score for _, score in curve[-a.last :]]
            learned = len(last) == a.last and statistics.mean(last) >= a.enough
            return not learned and time.monotonic() - self.first < a.seconds

    for number in (signal.SIGINT, signal.SIGTERM):
        signal.signal(number, lambda *_: setattr(a, "seconds", 0.0))
    MODELS[a.env](a.env, a.seed).learn(total_timesteps=10_000_000, callback=Clock())
    print(json.dumps(curve))


if __name__ == "__main__":
    main()
