"""The parts of a user's own loop take any action space, and say what does not fit."""

from __future__ import annotations

from contextlib import closing

import gymnasium as gym
import numpy as np
import pytest
from torch import nn

from slipstream import core
from slipstream.algos import ppo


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
