"""PPO in one process, with Slipstream's collector and loss, your networks and `torch.optim`.

Run it with: python examples/ppo_loop.py
"""

from collections import deque

import gymnasium as gym
import numpy as np
import torch
from torch import nn

from slipstream import core
from slipstream.algos import ppo

ENV = "CartPole-v1"
TOTAL_STEPS = 40_000
# `decoupled=False` clips against the policy that has acted, which matters once there is policy lag.
HYPER = ppo.Hyperparameters(rollout_steps=64, epochs=8, minibatches=2, gamma=0.98, gae_lambda=0.8, decoupled=False)
HYPER.check()


def make_mlp(inputs, outputs):
    return nn.Sequential(nn.Linear(inputs, 64), nn.Tanh(), nn.Linear(64, 64), nn.Tanh(), nn.Linear(64, outputs))


def make_policy(envs):
    (features,) = envs.shape
    return core.FeedForwardPolicy(envs.head, make_mlp(features, envs.head.outputs), make_mlp(features, 1))


def learn(policy, optimizer, rollout, rng, steps):
    """Estimate the advantages, and make several epochs of minibatch updates."""
    optimizer.param_groups[0]["lr"] = 2e-3 * (1 - steps / TOTAL_STEPS)
    data = ppo.prepare(HYPER, policy, rollout, rng)
    for part in range(len(data["order"])):
        loss, _ = ppo.loss(HYPER, policy, ppo.minibatch(data, part), steps, TOTAL_STEPS)
        optimizer.zero_grad()
        loss.backward()
        nn.utils.clip_grad_norm_(policy.parameters(), HYPER.max_gradient_norm)
        optimizer.step()


def main():
    torch.manual_seed(0)
    torch.set_num_threads(1)
    envs = core.make_envs(lambda: gym.make(ENV), copies=8)
    policy = make_policy(envs)
    collector = core.make_collector(envs, policy, HYPER.rollout_steps)
    optimizer = torch.optim.Adam(policy.parameters(), eps=HYPER.epsilon)
    rng = np.random.default_rng(0)
    returns = deque(maxlen=20)
    steps = 0
    while steps < TOTAL_STEPS:
        rollout = collector.collect_rollout()
        learn(policy, optimizer, rollout, rng, steps)
        steps += rollout.steps
        returns.extend(total for _, total, *_ in rollout.episodes)
        if rollout.episodes:
            print(f"{steps} steps: mean return {np.mean(returns):.0f}")
    envs.close()


if __name__ == "__main__":
    main()
