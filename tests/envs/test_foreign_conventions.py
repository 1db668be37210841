"""Environments as GPU simulators, wrappers for MaskablePPO and the old gym have them."""

from __future__ import annotations

from pathlib import Path
from typing import Any

import gymnasium as gym
import numpy as np
import pytest
import torch
from plants import Match

import slipstream as ss
from slipstream import sb3


class Doors(gym.vector.VectorEnv):
    """Resets within `step` and declares nothing. Every episode returns 10 + 1 + 1."""

    num_envs, single_observation_space, single_action_space = 4, gym.spaces.Box(0, 3, (1,)), gym.spaces.Discrete(2)

    def __init__(self, key: str, tensors: bool) -> None:
        self.key, self.library, self.metadata = key, torch if tensors else np, {}

    def reset(self, *, seed: int | None = None, options: Any = None) -> Any:
        self.time = self.library.zeros(4)
        return self.time[:, None] + 0, {}

    def step(self, actions: Any) -> Any:
        reward, last = self.library.ones_like(actions) + 9.0 * (self.time == 0), self.time + 1
        self.time = last % 3
        info = {self.key: last[:, None], "final_info": np.array([{"doors": 3}] * 4)} if last[0] == 3 else {}
        return self.time[:, None] + 0, reward, last < 0, last == 3, info


@pytest.mark.trains
@pytest.mark.parametrize(("key", "tensors"), [("final_obs", False), ("final_observation", True)])
def test_a_vector_env_keeps_the_first_step_of_its_episodes(tmp_path: Path, key: str, tensors: bool) -> None:
    options = {"env_kwargs": {"key": key, "tensors": tensors}, "total_steps": 500, "workers": 1, "backend": "thread"}
    run = ss.train(Doors, run=tmp_path, show="none", **options)
    evaluation = ss.evaluate(run, 12)
    assert run.mean_return == evaluation.mean == 12
    assert evaluation.infos[0] == {"doors": 3}


class Remasked(gym.Wrapper):
    def reset(self, **arguments: Any) -> Any:
        return super().reset(**arguments)[0], {"action_mask": [1, 0, 0]}

    def action_masks(self) -> list[int]:
        return [0, 1]


def test_the_mask_of_a_wrapper_wins() -> None:
    masks = []
    ss.evaluate(lambda obs, action_mask: masks.append(action_mask.tolist()) or 1, 1, env=lambda: Remasked(Match()))
    assert len(masks) >= 10  # the control experiment asks too
    assert masks == [[False, True]] * len(masks)


@pytest.mark.trains
def test_the_plain_eval_callback_asks_for_no_mask_and_returns_are_raw() -> None:
    pytest.importorskip("stable_baselines3")
    envs = sb3.VecNormalize(sb3.make_vec_env(lambda: gym.wrappers.TransformReward(Remasked(Match()), lambda _: 500)))
    callback = sb3.EvalCallback(sb3.VecNormalize(sb3.make_vec_env(Match)), eval_freq=32, verbose=0)
    assert sb3.MaskablePPO("MlpPolicy", envs, n_steps=64).learn(64, callback).result.mean_return == 5_000
    assert len(callback.evaluations_results) == 2


@pytest.mark.parametrize("seeded", [False, True])
@pytest.mark.trains
def test_the_old_gym_is_converted(tmp_path: Path, seeded: bool) -> None:
    old, _ = pytest.importorskip("gym"), pytest.importorskip("shimmy")

    class Valve(old.Env):
        observation_space, action_space = old.spaces.Box(-1, 1, (1,)), old.spaces.Discrete(2)
        reset = (lambda _, seed=None, options=None: (np.float32([0]), {})) if seeded else lambda _: np.float32([0])

        def step(self, action: int) -> Any:
            return np.float32([action]), 3.0, True, *[False] * seeded, {"open": action}

    assert ss.train(Valve, total_steps=300, run=tmp_path, show="none", backend="thread").mean_return == 3
    assert sb3.PPO("MlpPolicy", Valve(), n_steps=64).learn(64).result.mean_return == 3
    played = ss.evaluate(lambda obs, env: int(isinstance(env.unwrapped, Valve)), 1, env=Valve, metrics={"open": "sum"})
    assert played.metrics["open"].mean == 1
