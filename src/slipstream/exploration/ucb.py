"""Upper confidence bounds (UCB) from an ensemble of Q-functions (Chen et al. 2017, arXiv 1706.01502, sec. 5.1)."""

from __future__ import annotations

from collections.abc import Sequence

import numpy as np

from slipstream.exploration.interface import ActionSelector, Exploration, Sample
from slipstream.rollout import Array, MetricSink, Rollout


class UCB(Exploration):
    """Actions maximize mean Q + `weight` * std Q over the ensemble. It has no shared state."""

    def __init__(self, actions: int, weight: float, starts: Sequence[int] = (0,)) -> None:
        """`starts` are the first outputs of the components of an action."""
        self.starts = np.array(starts)
        self.actions, self.weight = actions, np.float32(weight)

    def selector(self, sample: Sample, steps: int, envs: int, deferred: bool) -> ActionSelector:
        """See `Exploration.selector`."""
        return _Selector(sample, self)


class _Selector(ActionSelector):
    def __init__(self, sample: Sample, ucb: UCB) -> None:
        super().__init__(sample)
        self.ucb = ucb
        self.bonus, self.taken = 0.0, 0  # sum of the bonuses of the actions taken, and their number

    def select(self, t: int, params: Array, obs: Array, rng: np.random.Generator, mask: Array | None) -> Array:
        n = self.ucb.actions  # `params` holds the Q-values, then each member's difference from them
        bonus = self.ucb.weight * params[:, n:].reshape(len(params), n, -1).std(-1)
        action = self.sample(params[:, :n] + bonus, rng, mask)
        self.bonus += float(
            np.take_along_axis(bonus, action.reshape(len(bonus), -1) + self.ucb.starts, 1).mean(1).sum()
        )
        self.taken += len(params)
        return action

    def after_rollout(self, rollout: Rollout, obs: Array, metrics: MetricSink) -> Array:
        metrics.add("exploration_bonus", self.bonus, self.taken)
        self.bonus, self.taken = 0.0, 0
        return np.zeros(0)
