"""Random actions: epsilon-greedy for discrete actions, uniform samples for continuous ones."""

from __future__ import annotations

from functools import partial

import numpy as np

from slipstream.exploration.interface import Sample
from slipstream.nets.distributions import Head, greedy, sample
from slipstream.rollout import Array


class ActionNoise:
    """Takes a uniformly random continuous action with probability `epsilon`, else samples from the policy."""

    def __init__(self, head: Head, envs: int, policy: Sample | None = None) -> None:
        """`policy` samples from the network's outputs; by default in NumPy."""
        self.head, self.policy = head, policy or partial(sample, head)
        self.epsilon: Array = np.zeros(envs, np.float32)  # of each environment; set before each rollout

    def __call__(self, params: Array, rng: np.random.Generator, mask: Array | None = None) -> Array:
        """Actions `[B, components]` in [-1, 1] from distribution parameters `[B, P]`."""
        action = self.policy(params, rng, None)
        if not self.epsilon.any():
            return action
        uniform = rng.uniform(-1, 1, action.shape).astype(np.float32)
        return np.where((rng.random(len(action)) < self.epsilon)[:, None], uniform, action)


class EpsilonGreedy(ActionNoise):
    """Takes a uniformly random allowed action with probability `epsilon`, else the one with the highest Q-value."""

    def __call__(self, params: Array, rng: np.random.Generator, mask: Array | None = None) -> Array:
        """Actions `[B]` from Q-values `[B, actions]`."""
        best = greedy(self.head, params, mask)
        scores = rng.random(params.shape)  # their argmax is uniform
        if mask is not None:
            scores[~mask] = -1.0
        return np.where(rng.random(len(params)) < self.epsilon, scores.argmax(-1), best)
