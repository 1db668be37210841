"""Random actions: epsilon-greedy for discrete actions; uniform samples or correlated noise for continuous ones."""

from __future__ import annotations

import math
from functools import partial
from itertools import pairwise

import numpy as np

from slipstream.exploration.interface import Sample
from slipstream.nets.distributions import Head, sample, select_greedy_actions
from slipstream.rollout import Array
from slipstream.twins import compiled_twin

AUTOCORRELATION = 0.95  # the autocorrelation of the slow part of `CorrelatedNoise` after one step


class ActionNoise:
    """Takes a uniformly random continuous action with probability `epsilon`, else samples from the policy."""

    def __init__(self, head: Head, envs: int, policy: Sample | None = None) -> None:
        """`policy` samples from the network's outputs; by default in NumPy."""
        self.head, self.policy = head, policy or partial(sample, head)
        self.epsilon: Array = np.zeros(envs, np.float32)  # of each environment; set before each rollout

    def __call__(self, params: Array, rng: np.random.Generator, mask: Array | None = None) -> Array:
        """Actions `[B, components]` in [-1, 1] from distribution parameters `[B, P]`."""
        action = self.policy(params, rng, None)
        if not np.count_nonzero(self.epsilon):
            return action
        uniform = rng.uniform(-1, 1, action.shape).astype(np.float32)
        return np.where((rng.random(len(action)) < self.epsilon)[:, None], uniform, action)


class EpsilonGreedy(ActionNoise):
    """Takes a uniformly random allowed action with probability `epsilon`, else the one with the highest Q-value."""

    def __init__(self, head: Head, envs: int, temperature: float = 0.0) -> None:
        """With a `temperature`, the other actions are sampled from softmax(Q / temperature) instead."""
        super().__init__(head, envs)
        self.temperature = temperature

    def __call__(self, params: Array, rng: np.random.Generator, mask: Array | None = None) -> Array:
        """Actions `[B, ...]` from Q-values `[B, actions]`. Each component of an action is random by itself."""
        noisy = params + self.temperature * rng.gumbel(size=params.shape) if self.temperature else params
        best = select_greedy_actions(self.head, noisy, mask)
        scores = rng.random(params.shape)  # their argmax is uniform
        if mask is not None:
            scores[~mask] = -1.0
        is_random = (self.epsilon > rng.random(best.shape).T).T
        return np.where(is_random, select_greedy_actions(self.head, scores, None), best)


class CorrelatedNoise:
    """Samples a Gaussian policy with noise that is correlated in time (cf. Hollenstein et al. 2024, arXiv 2312.11091).

    a_t = mu_t + sigma (sqrt(f) z_t + sqrt(1 - f) e_t), with white noise e and an AR(1) process z of variance 1. Each
    action keeps the policy's mean and variance, but a slow system does not average the noise away. z restarts with
    each rollout, so a checkpoint needs no state.
    """

    def __init__(self, head: Head, fraction: float, steps: int, policy: Sample) -> None:
        """`fraction` is f, `steps` the length of a rollout, and `policy` samples with white noise."""
        self.n, self.fraction, self.steps, self.policy = head.deviations, fraction, steps, policy
        self.shifts: Array = np.zeros(0, np.float32)  # of the distribution's parameters, at each step of the rollout
        self.steps_left = 0

    @compiled_twin("experience/compiled_steps.py")
    def __call__(self, params: Array, rng: np.random.Generator, mask: Array | None = None) -> Array:
        """Actions `[B, components]` from distribution parameters `[B, P]`, which end in means and log deviations."""
        if not self.steps_left:
            self.shifts = self._sample_rollout_noise(params, rng)
            self.steps_left = self.steps
        shift = self.shifts[-self.steps_left]
        self.steps_left -= 1
        return self.policy(params + shift, rng, mask)

    def _sample_rollout_noise(self, params: Array, rng: np.random.Generator) -> Array:
        n, shifts = self.n, np.zeros((self.steps, *params.shape), np.float32)
        shifts[..., -n:] = params[:, -n:]
        # sigma e, by the policy's own sampler: that of the kernels has the same bits on every CPU
        slow = self.policy(shifts.reshape(-1, params.shape[1]), rng, None)[:, -n:].reshape(self.steps, -1, n)
        slow[1:] *= np.float32(math.sqrt(1 - AUTOCORRELATION * AUTOCORRELATION))
        kept = np.full_like(slow[0], AUTOCORRELATION, np.float32)
        for before, now in pairwise(slow):
            now += kept * before
        shifts[..., -2 * n : -n] = np.float32(math.sqrt(self.fraction)) * slow
        shifts[..., -n:] = math.log(1 - self.fraction) / 2
        return shifts
