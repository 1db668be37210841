"""The classes of Stable-Baselines3 as a thin layer over `slipstream.train`; that library is not needed.

from slipstream.sb3 import PPO
model = PPO("MlpPolicy", "CartPole-v1").learn(50_000)
"""

from __future__ import annotations

from typing import TYPE_CHECKING, Any

from slipstream.sb3.callbacks import CallbackList, CheckpointCallback, EvalCallback, StopTrainingOnRewardThreshold
from slipstream.sb3.evaluation import evaluate_policy
from slipstream.sb3.off_policy import DQN, SAC, TD3, TQC, HerReplayBuffer, NormalActionNoise
from slipstream.sb3.on_policy import A2C, PPO
from slipstream.sb3.vec_env import DummyVecEnv, SubprocVecEnv, make_vec_env

if TYPE_CHECKING:
    from slipstream.nets.extractors import BaseFeaturesExtractor

__all__ = [
    "A2C", "DQN", "PPO", "SAC", "TD3", "TQC", "BaseFeaturesExtractor", "CallbackList", "CheckpointCallback",
    "DummyVecEnv", "EvalCallback", "HerReplayBuffer", "NormalActionNoise", "StopTrainingOnRewardThreshold",
    "SubprocVecEnv", "evaluate_policy", "make_vec_env",
]  # fmt: skip


def __getattr__(name: str) -> Any:
    if name == "BaseFeaturesExtractor":  # it imports torch
        from slipstream.nets.extractors import BaseFeaturesExtractor

        return BaseFeaturesExtractor
    raise AttributeError(f"slipstream.sb3 has no {name}; the guide 'Coming from Stable-Baselines3' lists what it has")
