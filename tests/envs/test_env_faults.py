"""Environments that misbehave: of the old API, that raise, or give numbers that are not finite."""

from __future__ import annotations

import gymnasium as gym
import numpy as np
import pytest
from gymnasium import spaces
from helpers import KINDS, CounterEnv, collect, collector, each, never, rows, transitions

from slipstream.envs.core.sync_vector import Copies
from slipstream.envs.families.gym import make
from slipstream.errors import ConfigError, RunFailed


class Old(CounterEnv):
    def __init__(self, how):
        super().__init__()
        self.how = how

    def reset(self, *, seed=None, options=None):
        obs, info = super().reset(seed=seed)
        return obs if self.how == "reset" else (obs, info)

    def step(self, action):
        obs, reward, terminated, truncated, info = super().step(action)
        return (obs, reward, terminated, info) if self.how == "step" else (obs, reward, terminated, truncated, info)


class Older(Old):
    def reset(self):
        return np.zeros(1, np.float32)


class Alien:
    observation_space, action_space = CounterEnv().observation_space, spaces.Discrete(2)

    def reset(self):
        return np.zeros(1, np.float32)


for name, maker in {
    "OldStep": lambda: Old("step"),
    "OldReset": lambda: Old("reset"),
    "Older": lambda: Older("reset"),
    "Alien": Alien,
}.items():
    gym.register(f"tests/{name}-v0", entry_point=maker, max_episode_steps=9)


@pytest.mark.filterwarnings("ignore")
@pytest.mark.parametrize("direct", [True, False])
@pytest.mark.parametrize("name", ["OldStep", "OldReset", "Older", "Alien"])
def test_an_environment_of_the_old_gym_api_is_told_what_wraps_it(name, direct):
    """Also where a wrapper or Python itself meets it first; it is not replaced again and again."""

    def run():
        env = make(
            gym.spec(f"tests/{name}-v0").entry_point if direct else f"tests/{name}-v0",
            2,
            np.random.SeedSequence(0),
            {},
            3,
        )
        env.reset()
        env.step(np.zeros(2, np.int64))

    with pytest.raises(ConfigError, match=r"old Gym API.*GymV21Compatibility"):
        run()


class Failing(CounterEnv):
    """Raises at the steps and resets of the whole process's life that `plan` names."""

    def __init__(self, plan):
        super().__init__(4)
        self.plan = plan

    def reset(self, *, seed=None, options=None):
        self.plan["resets"] = self.plan.get("resets", 0) + 1
        if self.plan["resets"] in self.plan.get("in reset", ()):
            raise ValueError("reset boom")
        return super().reset(seed=seed)

    def step(self, action):
        self.plan["steps"] = self.plan.get("steps", 0) + 1
        if self.plan["steps"] in self.plan.get("in step", ()):
            raise ValueError("step boom")
        return super().step(action)


@pytest.mark.parametrize("kind", KINDS)
def test_an_environment_that_raises_in_step_is_replaced_and_its_row_not_trained_on(kind):
    plan = {"in step": {6}}
    env = rows(kind, lambda: Failing(plan), 1)
    c = collector(env, 8)
    rollout, finals = next(collect(c))
    assert len(rollout.failures) == env.restarts == 1
    assert "step boom" in rollout.failures[0]
    assert "ValueError" in rollout.failures[0]
    assert "step 2" in rollout.failures[0] or kind != "copies"
    # (2, ?) of the second episode is unknown; the row after it begins anew and goes on
    at = int(np.flatnonzero(~rollout.valid[:, 0] & ~np.roll(rollout.terminated[:, 0], 1))[0])
    assert rollout.obs[at - 1 : at + 2, 0, 0].tolist() == [0, 1, 0]
    assert rollout.starts[at + 1, 0]
    assert not rollout.terminated[at, 0]
    assert not rollout.truncated[at, 0]
    assert rollout.reward[at, 0] == 0
    assert all(after - before == 1 for stream in transitions(rollout, finals) for before, after, *_ in stream)
    assert {e[1:3] for e in rollout.episodes} == {(10.0, 4)}  # the lost episode is not counted


@pytest.mark.parametrize("again", [1, 3])
@pytest.mark.parametrize("kind", KINDS)
def test_an_environment_that_raises_in_reset_is_replaced(kind, again):
    """Once, or when it is made anew as well."""
    plan = {"in reset": set(range(2, 2 + again))}
    env = rows(kind, lambda: Failing(plan), 1)
    c = collector(env, 12)
    rollout, finals = next(collect(c))
    assert env.restarts == again
    assert rollout.failures
    assert "reset boom" in rollout.failures[0]
    streams = transitions(rollout, finals)
    assert streams[0][:3] == [(0, 1, False, False), (1, 2, False, False), (2, 3, False, False)]
    assert all(after - before == 1 for before, after, *_ in streams[0])
    assert rollout.episodes


def test_the_very_first_reset_may_fail_too():
    plan = {"in reset": {1, 2}}
    env = rows("copies", lambda: Failing(plan), 2)
    rollout, _ = next(collect(collector(env, 3)))
    assert rollout.obs[:, 0, 0].tolist() == [0, 1, 2, 3]
    assert len(rollout.failures) == env.restarts == 2


@pytest.mark.parametrize("where", ["in step", "in reset"])
@pytest.mark.parametrize("kind", KINDS)
def test_it_gives_up_after_the_bound(kind, where):
    """Bound 3: the fourth failure ends it, with the environment's own traceback."""
    plan = {where: set(range(2, 1000))}
    env = rows(kind, lambda: Failing(plan), 1, failures=3)
    c = collector(env, 50)
    with pytest.raises(RunFailed, match="4 times") as e:
        c.collect(0, never)
    assert "boom" in str(e.value)
    assert "in step" in str(e.value) or "in reset" in str(e.value)  # a line of the traceback
    assert str(e.value).count("Traceback") <= 2  # the first failure, and the last


def test_only_the_failed_environment_is_replaced():
    plans = [{}, {"in step": {2}}, {}]
    makers = [lambda p=p: Failing(p) for p in plans]
    built = []

    def build_one():
        built.append(len(built))
        return makers[built[-1] if built[-1] < 3 else 1]()

    env = Copies(build_one, 3, np.random.SeedSequence(0), 5)
    rollout, _ = next(collect(collector(env, 4)))
    assert len(built) == 4
    assert rollout.obs[:, 0, 0].tolist() == rollout.obs[:, 2, 0].tolist() == [0, 1, 2, 3, 4]
    assert rollout.obs[:, 1, 0].tolist() == [0, 1, 0, 1, 2]
    assert rollout.valid[:, 1].tolist() == [True, False, True, True]
    assert "copy 1" in rollout.failures[0]


@pytest.mark.parametrize("kind", KINDS)
def test_a_row_that_gave_nan_restarts_and_leaves_nothing_behind(kind):
    class Sick(CounterEnv):
        def seen(self):
            return np.array([np.nan if self.base and self.n == 2 else self.n], np.float32)

    env = rows(kind, each(lambda: Sick(9), lambda: Sick(9, base=1.0)), 2)
    memory = lambda obs, state, starts: (np.zeros((2, 2), np.float32), np.where(starts[:, None], 0, state) + obs)  # noqa: E731
    c = collector(env, 2, memory, state_size=1)
    first, _ = next(collect(c))
    assert np.isnan(first.obs[2, 1, 0])
    c.drop(np.array([1]))
    rollout, _ = next(collect(c))
    assert not rollout.valid[0, 1]
    assert rollout.starts[1, 1]
    assert rollout.obs[1, 1, 0] == 0
    assert np.isfinite(rollout.obs[:2]).all()
    assert np.isfinite(rollout.state).all()
    assert rollout.valid[:, 0].all() == (kind == "copies")  # a vector form begins anew as a whole


def test_an_unknown_environment_or_argument_is_a_sentence():
    one = lambda env, **kwargs: make(env, 1, np.random.SeedSequence(0), kwargs, 1)  # noqa: E731
    with pytest.raises(ConfigError, match="CartPole-v1"):
        one("CartPol-v1")
    with pytest.raises(ConfigError, match="nowhere"):
        one("nowhere.at.all:X-v0")
    with pytest.raises(ConfigError, match=r"env_kwargs.*gravitas"):
        one("CartPole-v1", gravitas=1)
    with pytest.raises(ConfigError, match=r"env_kwargs.*gravitas"):
        one("Pendulum-v1", gravitas=1)
    assert isinstance(one("helpers:tests/Counter-v0", length=5), Copies)
