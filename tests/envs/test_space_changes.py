"""Spaces of the same sizes but another meaning, and logged episodes that are outside them."""

from __future__ import annotations

import warnings
from pathlib import Path
from typing import Any

import gymnasium as gym
import numpy as np
import pytest
from gymnasium import spaces

import slipstream as ss
from slipstream.envs.core.spaces import make_action_decoder, make_observation_encoder
from slipstream.experience.replay_buffer import demonstrations

SMALL: dict[str, Any] = {"total_steps": 200, "workers": 1, "show": "none"}


class Arm(gym.Env):
    def __init__(self, keys: Any = ("angle", "speed"), torque: float = 1.0) -> None:
        self.observation_space = spaces.Dict({key: spaces.Box(-1, 1, (2,)) for key in keys})
        self.action_space = spaces.Box(-torque, torque, (1,))

    def reset(self, *, seed: Any = None, options: Any = None) -> Any:
        return dict.fromkeys(self.observation_space, np.zeros(2, np.float32)), {}

    def step(self, action: Any) -> Any:
        return self.reset()[0], float(action[0]), True, False, {}


@pytest.mark.slow
def test_other_keys_and_bounds_are_named(tmp_path: Path) -> None:
    run = ss.train(Arm, run=tmp_path / "a", **SMALL)
    moved = {"keys": ["speed", "tilt"]}
    with pytest.raises(ss.ConfigError, match=r"\['speed'\] is at another position"):
        ss.evaluate(run, 1, env_kwargs=moved)
    with pytest.raises(ss.ConfigError, match="another position"):
        ss.train(Arm, env_kwargs=moved, init=run.directory, run=tmp_path / "b", **SMALL)
    with pytest.raises(ss.ConfigError, match="another position"):
        ss.resume(run, env_kwargs=moved, total_steps=2_000, show="none")
    with warnings.catch_warnings(action="error", category=UserWarning):
        ss.evaluate(run, 1, env=Arm)
    with pytest.raises(ss.ConfigError, match=r"\['angle'\], \['velocity'\], but the policy"):
        ss.evaluate(run, 1, env_kwargs={"keys": ["angle", "velocity"]})
    with pytest.warns(UserWarning, match=r"the action space is Box\(-10.0, 10.0"):
        ss.evaluate(run, 1, env_kwargs={"torque": 10})
    ss.train(Arm, env_kwargs={"torque": 10}, init=run.directory, run=tmp_path / "c", **SMALL)
    assert "the action space is Box(-10.0, 10.0" in (tmp_path / "c" / "log.jsonl").read_text()


def kept(place: Path, acted: Any, observed: Any = None, **arrays: Any) -> dict[str, np.ndarray]:
    log = {"obs": np.zeros((3, 1)), "action": [0, 1], "reward": [0, 1], "terminated": True, "length": 2} | arrays
    np.savez(place / "log.npz", **log)
    encoder = make_observation_encoder(observed or spaces.Box(0, 1))
    demonstrations.keep(demonstrations.load(str(place / "log.npz"), encoder, make_action_decoder(acted)), place)
    return demonstrations.read(place / demonstrations.FILE)


def test_a_log_as_people_save_it(tmp_path: Path) -> None:
    log = kept(tmp_path, spaces.Discrete(2, start=1), spaces.Discrete(3), obs=[0, 1, 2], action=[[1.0], [2.0]], note={})
    assert (log["obs"].dtype, log["obs"].tolist(), log["action"].tolist()) == (np.float32, np.eye(3).tolist(), [1, 2])


@pytest.mark.parametrize(
    ("space", "arrays", "message"),
    [
        (spaces.Discrete(2), {"action": [0, -1]}, "such as -1 at step 1"),
        (spaces.Discrete(2), {"action": [2, 1]}, "such as 2 at step 0"),
        (spaces.Discrete(2), {"action": [0.5, 1]}, "such as 0.5"),
        (spaces.Box(-1, 1), {"action": [1.0001, 10]}, "1 of 2 actions"),
        (spaces.Box(-1, 1), {"action": [0, np.nan]}, "not finite, in action"),
        (spaces.Discrete(2), {"terminated": [0, 1]}, "terminated .* has 2 rows"),
        (spaces.Discrete(2), {"obs": np.array([{}] * 3)}, "no array of numbers 'obs'"),
    ],
)
def test_a_wrong_log_is_refused(space: Any, arrays: dict[str, Any], message: str, tmp_path: Path) -> None:
    with pytest.raises(ss.ConfigError, match=message):
        kept(tmp_path, space, **arrays)


def test_a_csv_gets_no_advice_to_unpickle(tmp_path: Path) -> None:
    (tmp_path / "log.csv").write_text("obs,action\n0,1\n")
    with pytest.raises(ss.ConfigError, match=r"is not an \.npz archive.*numpy\.savez"):
        demonstrations.read(tmp_path / "log.csv")
