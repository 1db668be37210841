"""Controllers as people write them read the environment or `info` of the episode that they control."""

from __future__ import annotations

import threading
from functools import partial
from pathlib import Path
from typing import Any

import numpy as np
import pytest
from plants import Valve

import slipstream as ss


class Secret(Valve):
    """The right action is in an attribute and in `info`, and not in the observation."""

    def observe(self) -> np.ndarray:
        self.wanted = float(self.np_random.uniform(10, 90))
        return np.zeros(2, np.float32)

    def reset(self, **arguments: Any) -> Any:
        return super().reset(**arguments)[0], {"wanted": self.wanted}

    def step(self, action: Any) -> Any:
        return *super().step(action)[:4], {"wanted": self.wanted}

    def pay(self, action: Any) -> float:
        return 1 - abs(float(action[0]) - self.wanted) / 50

    def advise(self, obs: np.ndarray) -> float:
        return self.wanted


def read_env(obs: np.ndarray, env: Secret) -> float:
    return env.wanted


def read_info(obs: np.ndarray, info: dict[str, float]) -> float:
    return info["wanted"]


class Agent:
    def __init__(self, env: Secret) -> None:
        self.env = env

    def act(self, obs: np.ndarray) -> float:
        return self.env.wanted


CONTROLLERS = {
    "env": lambda env: read_env,
    "info": lambda env: read_info,
    "a constructor that takes env": lambda env: Agent,
    "a method of the environment": lambda env: env.advise,
    "a closure": lambda env: lambda obs: env.wanted,
    "an object": Agent,
    "a partial": lambda env: partial(read_env, env=env),
}


@pytest.mark.heavy
@pytest.mark.parametrize("kind", CONTROLLERS)
def test_a_controller_reads_its_own_episode(kind: str) -> None:
    env = Secret()
    env.reset(seed=0)
    assert ss.evaluate(CONTROLLERS[kind](env), 6, env=env).returns == pytest.approx([10] * 6)


@pytest.mark.slow
@pytest.mark.parametrize("option", ["against", "init", "base"])
@pytest.mark.parametrize("kind", ["info", "a closure"])
def test_training_measures_it_in_its_own_episodes(kind: str, option: str, tmp_path: Path) -> None:
    env = Secret()
    env.reset(seed=0)
    run = ss.train(env, total_steps=1_000, run=tmp_path, show="none", **{option: CONTROLLERS[kind](env)})
    assert run.verdict.comparisons[0].mean == pytest.approx(10)


@pytest.mark.slow
def test_a_deployed_policy_is_given_what_its_controller_reads(tmp_path: Path) -> None:
    policy = ss.load(ss.train(Secret, base=read_info, total_steps=500, run=tmp_path, show="none"))
    obs, info = Secret().reset(seed=0)
    assert policy.act(obs, info=info) == pytest.approx(info["wanted"])
    policy.reset()
    with pytest.raises(ss.ConfigError, match="info="):
        policy.act(obs)


def test_a_reference_that_cannot_be_replaced_is_refused_before_training(tmp_path: Path) -> None:
    env = Secret()
    agent = Agent(env)
    agent.lock = threading.Lock()
    with pytest.raises(ss.ConfigError, match="give it, or its constructor, a parameter env"):
        ss.train(env, against=agent, run=tmp_path / "run")
    assert not (tmp_path / "run").exists()


@pytest.mark.slow
def test_actions_beyond_the_bounds_are_clipped_with_one_sentence(tmp_path: Path) -> None:
    verdict = ss.train(Valve, against=lambda obs: 130.0, total_steps=300, run=tmp_path, show="none").verdict
    assert verdict.comparisons[0].mean == pytest.approx(0, abs=1)
    assert str(verdict).count("exceeded the bounds, and were clipped") == 1


class Careless(Valve):
    """Draws its observations from NumPy's global generator."""

    def observe(self) -> np.ndarray:
        self.obs = np.random.uniform(-1, 1, 2).astype(np.float32)  # noqa: NPY002
        return self.obs


@pytest.mark.slow
def test_an_environment_that_draws_from_global_generators_has_paired_episodes(tmp_path: Path) -> None:
    run = ss.train(Careless, against=lambda obs: 50.0, total_steps=300, run=tmp_path, show="none")
    assert run.verdict.comparisons[0].paired
    assert ss.evaluate(run, 8).returns == ss.evaluate(run, 8).returns
    assert ss.replay(run).identical
