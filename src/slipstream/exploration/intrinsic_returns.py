"""Adds intrinsic rewards to a rollout. They have a value function of their own, and their returns are not episodic."""

from __future__ import annotations

import numpy as np

from slipstream.returns import gae
from slipstream.rollout import Array, Rollout

GAMMA = 0.99
LAMBDA = 0.95


def add_intrinsic_rewards(r: Rollout, reward: Array, value: Array, to_advantages: bool) -> tuple[Array, Array]:
    """Add rewards `[T, B]` to those of a rollout, or their advantages under the values `[T + 1, B]` to its own.

    Returns:
        The targets of these values, and their weights, both flat.
    """
    never = np.zeros(reward.shape, bool)
    advantage = gae(
        reward,
        value,
        terminated=never,
        truncated=never,
        valid=~never,
        bootstrap=np.zeros_like(reward),
        has_bootstrap=never,
        gamma=GAMMA,
        lam=LAMBDA,
    )
    if to_advantages:
        r.bonus = advantage
    else:
        r.reward += reward
    target, weight = np.zeros_like(value), np.zeros_like(value)
    target[:-1], weight[:-1] = advantage + value[:-1], r.valid
    return target.ravel(), weight.ravel()
