"""Models that Stable-Baselines3 trains with its built-in networks, for `sb3_material` and for the tests."""

from __future__ import annotations

from typing import Any

import gymnasium as gym
import numpy as np
import sb3_contrib
import stable_baselines3
import torch
from gymnasium import spaces

from slipstream import sb3

VECTOR, IMAGE, BYTES = (
    spaces.Box(-2, 2, (3,)),
    spaces.Box(0, 255, (36, 40, 3), np.uint8),
    spaces.Box(0, 255, (4,), np.uint8),
)
CHOICES, TORQUES = spaces.Discrete(4), spaces.Box(np.float32([-9, 0]), np.float32([3, 10]))
MIXED = spaces.Dict(a=VECTOR, b=CHOICES, c=BYTES, d=spaces.MultiDiscrete([2, 3]), e=spaces.MultiBinary(2))
INPUTS = {
    "vector": ("MlpPolicy", VECTOR),
    "bytes": ("MlpPolicy", BYTES),
    "dict": ("MultiInputPolicy", MIXED),
    "image": ("CnnPolicy", IMAGE),
    "image in a dict": ("MultiInputPolicy", spaces.Dict(a=VECTOR, b=IMAGE, c=BYTES)),
    "image in an MLP": ("MlpPolicy", IMAGE),
}
MODELS: dict[str, dict[str, Any]] = {
    **{f"{name}, {seen}": {} for name in ("PPO", "DQN", "SAC", "TD3") for seen in INPUTS},
    **{f"{name}, vector": {} for name in ("A2C", "DDPG", "TQC", "MaskablePPO", "RecurrentPPO")},
    "PPO, vector, two widths": {"policy_kwargs": {"net_arch": {"pi": [8], "vf": [16, 4]}}},
    "SAC, vector, two widths": {"policy_kwargs": {"net_arch": {"pi": [8], "qf": [16, 4]}, "n_critics": 3}},
    "PPO, vector, linear": {"policy_kwargs": {"net_arch": []}},
    "PPO, vector, ELU": {"policy_kwargs": {"activation_fn": torch.nn.ELU}},
    "PPO, vector, gSDE": {"use_sde": True},
    "SAC, vector, gSDE": {"use_sde": True},
    "PPO, image, layers": {"policy_kwargs": {"net_arch": [8], "features_extractor_kwargs": {"features_dim": 16}}},
    "PPO, image, two extractors": {"policy_kwargs": {"share_features_extractor": False}},
    "DQN, image, raw": {"policy_kwargs": {"normalize_images": False}},
}


class Noise(gym.Env):
    def __init__(self, observed: gym.Space, acted: gym.Space) -> None:
        self.observation_space, self.action_space = observed, acted

    def reset(self, *, seed: Any = None, options: Any = None) -> Any:
        return self.observation_space.sample(), {}

    def step(self, action: Any) -> Any:
        return self.observation_space.sample(), float(np.sum(action)), False, False, {}

    def action_masks(self) -> Any:
        return np.ones(4, bool)


def compare(title: str) -> tuple[Any, gym.Env]:
    """Train, save and load a model in the working directory, and assert that it acts alike; returns ours."""
    name, seen, *_ = title.split(", ")
    policy, space = INPUTS[seen]
    env = Noise(space, CHOICES if name in ("DQN", "A2C", "MaskablePPO") else TORQUES)
    short = (
        {"n_steps": 16}
        if "PPO" in name or name == "A2C"
        else {"buffer_size": 100, "learning_starts": 12, "batch_size": 4}
    )
    space.seed(0)
    kind = getattr(stable_baselines3, name, None) or getattr(sb3_contrib, name)
    theirs = kind("MlpLstmPolicy" if "Recurrent" in name else policy, env, seed=0, **short, **MODELS[title]).learn(16)
    theirs.save("model")
    loaded = getattr(sb3, name).load("model")
    loaded.save("again")
    for model in (loaded, type(loaded).load("again")):
        for obs in (space.sample() for _ in range(20)):
            np.testing.assert_allclose(*(m.predict(obs, deterministic=True)[0] for m in (model, theirs)), atol=2e-3)
    return loaded, env
