"""Every network that the resolver can choose, in every format: it is exported and verified, or refused by name."""

from __future__ import annotations

import copy
from functools import partial
from importlib.util import find_spec
from pathlib import Path
from typing import Any

import gymnasium as gym
import numpy as np
import pytest
from export_formats import TORCH_FORMAT
from gymnasium import spaces

import slipstream as ss

VECTOR, CHOICE, VALVE = spaces.Box(-1, 1, (3,)), spaces.Discrete(3), spaces.Box(0, 9, (2,))
SCREEN = spaces.Box(0, 255, (40, 40, 3), np.uint8)
GENERAL = {"policy", TORCH_FORMAT, "torch.export"} | ({"onnx"} if find_spec("onnxruntime") else set())
NETWORKS = {  # observations, actions, options, and the further formats that take it
    "codes": (spaces.Box(0, 9, (5, 5, 1), np.uint8), CHOICE, {"net": {"torso": "codes"}}, ()),
    "small CNN": (spaces.Box(0, 255, (7, 7, 3), np.uint8), CHOICE, {}, ()),
    "CNN": (SCREEN, VALVE, {}, ()),
    "CNN beside an MLP": (spaces.Dict(screen=SCREEN, speed=VECTOR), CHOICE, {}, ()),
    "MLP": (VECTOR, VALVE, {}, ("numpy", "c")),
    "LSTM": (VECTOR, spaces.MultiDiscrete([2, 3]), {"net": {"core": "lstm"}}, ("numpy", "c")),
    "exploration": (spaces.Discrete(5), CHOICE, {"explore": "counts"}, ("numpy", "c")),
    "DQN": (VECTOR, CHOICE, {"algorithm": "dqn"}, ("numpy", "c")),
    "SAC": (VECTOR, VALVE, {"algorithm": "sac"}, ("numpy", "c")),
    "XQC": (VECTOR, VALVE, {"algorithm": "xqc"}, ("numpy", "c")),
}


class Noise(gym.Env):
    def __init__(self, observations: gym.Space, actions: gym.Space) -> None:
        self.observation_space, self.action_space = copy.deepcopy(observations), actions

    def reset(self, *, seed: int | None = None, options: Any = None) -> Any:
        self.observation_space.seed(seed)
        return self.observation_space.sample(), {}

    def step(self, action: Any) -> Any:
        return self.observation_space.sample(), 0.0, False, False, {}


@pytest.mark.trains
@pytest.mark.exhaustive(keep=1)
@pytest.mark.parametrize("name", NETWORKS)
def test_a_network_in_every_format(tmp_path: Path, name: str) -> None:
    observations, actions, options, further = NETWORKS[name]
    short = {"total_steps": 16, "workers": 1, "copies": 2, "algo": {"rollout_steps": 8}, "backend": "thread"}
    run = ss.train(partial(Noise, observations, actions), run=tmp_path, show="none", **short, **options)
    for kind in (*sorted(GENERAL), *further):
        assert ss.export(run, kind).difference < 1e-3
    for kind in {"numpy", "c"} - set(further):
        with pytest.raises(ss.ConfigError, match=f"format: {kind} takes"):
            ss.export(run, kind)
