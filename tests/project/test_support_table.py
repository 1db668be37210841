"""The manual's table of algorithms and features says what the library accepts and what it rejects."""

from __future__ import annotations

from pathlib import Path
from typing import Any

import gymnasium as gym
import numpy as np
import pytest
from goal_envs import Reach
from gymnasium import spaces

import slipstream as ss
from slipstream.config.files import run_from_dict
from slipstream.config.registry import list_built_in_names
from slipstream.planning.completion import complete_run

PAGE = Path(__file__).parents[2] / "docs/algorithms/index.md"
HEAD, _, *ROWS = [
    [cell.strip() for cell in line.strip("|").split("|")]
    for line in PAGE.read_text().split("\n\nA2C")[0].splitlines()
    if line.startswith("|")
]
TABLE = {row[0][1:].split("]")[0]: dict(zip(HEAD[1:], row[1:], strict=True)) for row in ROWS}
VECTOR = spaces.Box(-1, 1, (2,), np.float32)
DISCRETE = spaces.Discrete(2)


class Constant(gym.Env):
    """Any pair of spaces, with episodes of one step."""

    def __init__(self, actions: gym.Space, observations: gym.Space = VECTOR) -> None:
        self.action_space, self.observation_space = actions, observations
        self.obs = np.zeros(observations.shape, observations.dtype)

    def reset(self, *, seed: int | None = None, options: Any = None) -> Any:
        return self.obs.copy(), {}

    def step(self, action: Any) -> Any:
        return self.obs.copy(), 0.0, True, False, {}


def request(algorithm: str, feature: str) -> tuple[Any, dict[str, Any]]:
    """An environment and options that use the feature, and nothing else that the algorithm lacks."""
    discrete, continuous = (TABLE[algorithm][kind] == "yes" for kind in ("discrete", "continuous"))
    actions = DISCRETE if discrete else VECTOR
    goals = Reach if continuous else "slipstream/BitFlipping-v0"
    her = {"replay.hindsight": "future"} if TABLE[algorithm]["replay buffer"] == "yes" else {"algo.hindsight": 1}
    return {
        "discrete": (lambda: Constant(DISCRETE), {}),
        "multi-discrete": (lambda: Constant(spaces.MultiDiscrete([2, 3])), {}),
        "continuous": (lambda: Constant(VECTOR), {}),
        "images": (lambda: Constant(actions, spaces.Box(0, 255, (1, 8, 8), np.uint8)), {}),
        "recurrent": (lambda: Constant(actions), {"net.core": "lstm"}),
        "multi-agent": ("pettingzoo:mpe/simple_spread_v4", {"env_kwargs": {"continuous_actions": not discrete}}),
        "HER": (goals, her),
        "hierarchical": (goals, {"hierarchy.every": 2}),
        "replay buffer": (lambda: Constant(actions), {"replay.capacity": 5_000}),
        "any update rule": (lambda: Constant(actions), {"update": "gossip"}),
    }[feature]


def test_every_algorithm_has_a_row() -> None:
    assert sorted(TABLE) == sorted(list_built_in_names("algorithm"))


@pytest.mark.slow
@pytest.mark.parametrize("feature", HEAD[1:])
@pytest.mark.parametrize("algorithm", TABLE)
def test_yes_runs_and_no_is_rejected(algorithm: str, feature: str, tmp_path: Path) -> None:
    def attempt() -> None:
        if feature == "GPU":
            complete_run(run_from_dict({"algorithm": algorithm, "device": "cuda"}))
            return
        env, options = request(algorithm, feature)
        copies = 1 if algorithm == "mbpg" else 2
        small = {"workers": 1, "copies": copies, "backend": "thread", "show": "none", "preset": False}
        assert ss.train(env, algorithm=algorithm, total_steps=8, run=tmp_path / "r", **small, **options).steps >= 8

    if TABLE[algorithm][feature] == "yes":
        attempt()
    else:
        with pytest.raises(ss.ConfigError):
            attempt()
