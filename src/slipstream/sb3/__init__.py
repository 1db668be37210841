"""The classes of Stable-Baselines3 as a thin layer over `slipstream.train`.

from slipstream.sb3 import PPO
model = PPO("MlpPolicy", "CartPole-v1").learn(50_000)

Further names, such as `Monitor` and `VecNormalize`, are that library's own helpers, and need it to be installed.
"""

from __future__ import annotations

import sys
from importlib.util import find_spec
from typing import TYPE_CHECKING, Any

from slipstream.sb3.callbacks import (
    BaseCallback,
    CallbackList,
    CheckpointCallback,
    EvalCallback,
    StopTrainingOnRewardThreshold,
)
from slipstream.sb3.evaluation import evaluate_policy
from slipstream.sb3.off_policy import DDPG, DQN, SAC, TD3, TQC, HerReplayBuffer, NormalActionNoise
from slipstream.sb3.on_policy import A2C, PPO, MaskablePPO, RecurrentPPO
from slipstream.sb3.original import import_helper
from slipstream.sb3.unsupported import Unsupported
from slipstream.sb3.vec_env import DummyVecEnv, SubprocVecEnv, make_vec_env

if TYPE_CHECKING:
    from slipstream.nets.extractors import BaseFeaturesExtractor

__all__ = [
    "A2C",
    "DDPG",
    "DQN",
    "PPO",
    "SAC",
    "TD3",
    "TQC",
    "BaseCallback",
    "BaseFeaturesExtractor",
    "CallbackList",
    "CheckpointCallback",
    "DummyVecEnv",
    "EvalCallback",
    "HerReplayBuffer",
    "MaskablePPO",
    "NormalActionNoise",
    "RecurrentPPO",
    "StopTrainingOnRewardThreshold",
    "SubprocVecEnv",
    "evaluate_policy",
    "make_vec_env",
]


def __getattr__(name: str) -> Any:
    if name == "BaseFeaturesExtractor":  # it imports torch
        from slipstream.nets.extractors import BaseFeaturesExtractor

        return BaseFeaturesExtractor
    if name.startswith("_") or find_spec(f"{__name__}.{name}"):
        raise AttributeError(name)
    try:
        return import_helper(name)
    except Unsupported as e:
        caller = sys._getframe(1)
        if caller.f_code.co_name == "_handle_fromlist":  # `from ... import` would drop an AttributeError's message
            raise ImportError(str(e)) from None
        raise
