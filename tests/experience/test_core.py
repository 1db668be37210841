"""The parts of a user's own loop take any action space, and say what does not fit."""

from __future__ import annotations

from contextlib import closing
from typing import Any

import gymnasium as gym
import numpy as np
import pytest
from torch import nn

from slipstream import core
from slipstream.algos import ppo
from slipstream.errors import RunFailed


@pytest.mark.parametrize("name", ["CartPole-v1", "Pendulum-v1", "FrozenLake-v1"])
def test_the_loss_sees_the_policy_that_has_acted(name: str) -> None:
    with closing(core.make_envs(lambda: gym.make(name), 3)) as envs:
        actor = nn.Linear(*envs.shape, envs.head.outputs)
        policy = core.FeedForwardPolicy(envs.head, actor, nn.Linear(*envs.shape, 1))
        rollout = core.make_collector(envs, policy, 40).collect_rollout(version=7)
    assert rollout.version == 7
    hyper = ppo.Hyperparameters(decoupled=False)
    data = ppo.prepare(hyper, policy, rollout, np.random.default_rng(0))
    loss, terms = ppo.loss(hyper, policy, ppo.minibatch(data, 0), 0, 1)
    loss.backward()
    assert terms["approx_kl"] == pytest.approx(0, abs=1e-6)
    assert all(parameter.grad.any() for parameter in policy.parameters() if parameter.numel())


def test_an_actor_of_another_width_is_refused() -> None:
    with closing(core.make_envs(lambda: gym.make("CartPole-v1"), 1)) as envs:
        collector = core.make_collector(envs, core.FeedForwardPolicy(envs.head, nn.Linear(4, 3), nn.Linear(4, 1)), 5)
        with pytest.raises(ValueError, match=r"gives \[1, 3\].* must give \[1, 2\]"):
            collector.collect_rollout()


class Halving(nn.Linear):
    def forward(self, obs: Any) -> Any:
        return super().forward(obs.div_(2))


def make_collector(obs: float = 1.0, reward: float = 0.0, weight: float = 0.0) -> core.LoopCollector:
    def make_env() -> gym.Env:
        env = gym.wrappers.TransformReward(gym.make("CartPole-v1"), lambda _: reward)
        return gym.wrappers.TransformObservation(env, lambda own: np.full_like(own, obs), None)

    envs = core.make_envs(make_env, 2)
    policy = core.FeedForwardPolicy(envs.head, Halving(4, 2), Halving(4, 1))
    nn.init.constant_(policy.actor.weight, weight)
    return core.make_collector(envs, policy, 5)


def test_a_network_may_change_its_input_in_place() -> None:
    assert (make_collector().collect_rollout().obs == 1).all()


@pytest.mark.parametrize("part", ["obs", "reward", "weight"])
def test_a_nan_is_an_error(part: str) -> None:
    with pytest.raises(RunFailed, match=part):
        make_collector(**{part: np.nan}).collect_rollout()


def test_environments_are_not_shared() -> None:
    env = gym.make("CartPole-v1")
    with pytest.raises(ValueError, match="same environment"):
        core.make_envs(lambda: gym.Wrapper(env), 2)
    first = make_collector()
    core.make_collector(first.env, core.FeedForwardPolicy(first.env.head, nn.Linear(4, 2), nn.Linear(4, 1)), 5)
    with pytest.raises(ValueError, match="later collector"):
        first.collect_rollout()
