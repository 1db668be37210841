"""Count-based exploration (Tang et al. 2017, arXiv 1611.04717): the n-th visit of a state earns bonus / sqrt(n).

All workers share the counts through the parameter store, so a run can be replayed. With DQN the counts are of
state-action pairs, and the bonus is added to Q-values, in acting and in the targets (Rashid et al. 2020, arXiv
2002.12174): a Q-network is not optimistic by itself about an action that it has not tried.
"""

from __future__ import annotations

import math

import numpy as np

from slipstream.envs.core.spaces import Observations
from slipstream.exploration.interface import ActionSelector, Exploration, Sample
from slipstream.exploration.state_hash import BUCKETS, StateHash, Visits
from slipstream.rollout import Array, Drawn, MetricSink, Rollout

DECAY_EPISODES = 20  # episodes above `Run.explore_until` that divide the bonus by e


class Counts(Exploration):
    """Visit counts of states, or of state-action pairs."""

    def __init__(
        self,
        encoder: Observations,
        width: int,
        bonus: float,
        actions: int = 0,
        until: float | None = None,
        budget: float = math.inf,
        ranges: tuple[float, ...] = (),
    ) -> None:
        """`width`, `ranges`: see `StateHash`. `bonus`: of a first visit. `actions`: their number, to count pairs.

        Pairs share buckets where there are more of them than buckets. `until`: see `Run.explore_until`; the number of
        episodes above it follows the counts. `budget`: the run's steps, within which such a bonus ends in any case.
        """
        self.bonus, self.buckets = np.float32(bonus), StateHash(encoder, width, ranges)
        self.actions, size = np.arange(actions), self.buckets.size * max(1, actions)
        self.shared = size > BUCKETS
        if self.shared:
            self.actions, size = np.random.default_rng(0).permutation(BUCKETS)[self.actions % BUCKETS], BUCKETS
        self.initial, self.until, self.budget = bonus, until, max(1, budget)
        self.sizes = (size + size % 2 + 2 * (until is not None),)  # an even length marks plain sums
        self.counts = np.zeros(self.size)

    def use(self, shared: Array) -> None:
        """See `Exploration.use`."""
        self.counts = shared
        if self.until is not None:
            left = min(1.0, max(0.0, 3 - 4 * shared[:-1].sum() / self.budget))  # 1 at half of it, 0 at three quarters
            self.bonus = np.float32(self.initial * left * math.exp(-min(shared[-1] / DECAY_EPISODES, 50)))

    def selector(self, sample: Sample, steps: int, envs: int, deferred: bool) -> ActionSelector:
        """See `Exploration.selector`."""
        return _Selector(sample, self, steps, envs, deferred)

    def reward_bonus(self, batch: Drawn) -> Array | None:
        """Compute a batch's bonus from the current counts."""
        if self.actions.size:
            batch.bonus = self.compute_optimism(self.hash_pairs(batch.flat_next_obs))
            return None
        return self._compute_bonus(self.counts[self.buckets(batch.flat_obs)])

    def visit(self, buckets: Array, valid: Array) -> tuple[Array, Array]:
        """The bonuses of visits `[T, B]`, and the counts that the valid ones add."""
        added = np.bincount(buckets[valid], minlength=self.size).astype(np.float64)
        return np.where(valid, self._compute_bonus(self.counts[buckets] + added[buckets]), np.float32(0)), added

    def hash_pairs(self, obs: Array) -> Array:
        """The bucket of each state-action pair, `[N, actions]`."""
        states = self.buckets(obs)[:, None]
        return np.asarray(states ^ self.actions if self.shared else states * len(self.actions) + self.actions)

    def compute_optimism(self, pairs: Array) -> Array:
        """The bonus of the next visit of these pairs."""
        return np.asarray(self.bonus / np.sqrt(self.counts.take(pairs) + 1), np.float32)

    def _compute_bonus(self, visits: Array) -> Array:
        return np.asarray(self.bonus / np.sqrt(np.maximum(visits, 1)), np.float32)


class _Selector(ActionSelector):
    def __init__(self, sample: Sample, counts: Counts, steps: int, envs: int, deferred: bool) -> None:
        super().__init__(sample)
        self.counts = counts
        self.visits = None if deferred else Visits(envs, counts.buckets.size)
        self.taken = np.zeros((steps, envs), np.int64) if counts.actions.size else None  # buckets of the pairs

    def select(self, t: int, params: Array, obs: Array, rng: np.random.Generator, mask: Array | None) -> Array:
        if self.taken is None:
            return self.sample(params, rng, mask)
        pairs = self.counts.hash_pairs(obs)
        action = self.sample(params + self.counts.compute_optimism(pairs), rng, mask)
        self.taken[t] = pairs[np.arange(len(pairs)), action]
        return action

    def after_rollout(self, rollout: Rollout, obs: Array, metrics: MetricSink) -> Array:
        buckets = self.counts.buckets.hash_rollout(obs[:-1]) if self.taken is None else self.taken
        bonus, added = self.counts.visit(buckets, rollout.valid)
        if (until := self.counts.until) is not None:
            added[-1] = sum(total > until for _, total, *_ in rollout.episodes)
        if self.visits is not None:  # only the first visit in an episode earns it
            bonus[~self.visits.mark_first_visits(buckets, rollout.starts[:-1])] = 0
            rollout.reward += bonus
        metrics.add("exploration_bonus", float(bonus.sum()), rollout.samples)
        return added

    def save(self) -> dict[str, Array]:
        return {} if self.visits is None else self.visits.save()

    def restore(self, arrays: dict[str, Array]) -> None:
        if self.visits is not None:
            self.visits.restore(arrays)
