"""Hindsight experience replay (HER) for on-policy rollouts: relabelling with achieved goals.

The actions were chosen for the original goal. Importance weights correct for that (Rauber et al. 2019, arXiv
1711.06006), and V-trace truncates them.
"""

from __future__ import annotations

from dataclasses import replace

import numpy as np

from slipstream.config.values import Json
from slipstream.envs.core.goals import Goals
from slipstream.rollout import Rollout


class HindsightRollouts:
    """Appends relabelled copies of a rollout's columns."""

    def __init__(self, goals: Goals, times: int, scale: float) -> None:
        """Each column is added `times` times with other goals, and `scale` multiplies its rewards."""
        self.goals, self.times, self.scale = goals, times, scale

    def __call__(self, rollout: Rollout, rng: np.random.Generator) -> Rollout:
        """The rollout, followed by its columns with a goal drawn for each episode in them."""
        each = [rollout, *(self._relabel_once(rollout, rng) for _ in range(self.times))]
        joined: Json = {
            name: np.concatenate([getattr(r, name) for r in each], axis=axis)
            for name, axis in (
                ("obs", 1),
                ("action", 1),
                ("reward", 1),
                ("terminated", 1),
                ("truncated", 1),
                ("valid", 1),
                ("starts", 1),
                ("bootstrap", 1),
                ("has_bootstrap", 1),
                ("state", 0),
                ("log_prob", 1),
            )
        }
        for name in ("mask", "again", "kept_info"):
            if (array := getattr(rollout, name)) is not None:
                joined[name] = np.concatenate([array] * len(each), axis=1)
        return replace(rollout, **joined, mask_after=None, samples=int(joined["valid"].sum()))

    def _relabel_once(self, r: Rollout, rng: np.random.Generator) -> Rollout:
        T, B = r.valid.shape
        over = r.terminated | r.truncated
        ended = over | ~r.valid
        first, last = np.zeros((T, B), np.int64), np.full((T, B), T - 1)
        for t in range(1, T):
            first[t] = np.where(ended[t - 1] | r.starts[t], t, first[t - 1])
        for t in range(T - 2, -1, -1):
            last[t] = np.where(ended[t] | r.starts[t + 1], t, last[t + 1])
        columns = np.arange(B)
        drawn = first + (rng.random((T, B))[first, columns] * (last - first + 1)).astype(np.int64)

        # an end is followed by what was seen there, unless the next episode began in the same step
        valid = r.valid & ~r.has_bootstrap & ~(over & r.starts[1:])
        reached = self.goals.get_achieved(r.obs.reshape((T + 1) * B, -1)).reshape(T + 1, B, -1)
        wanted = np.empty_like(reached)
        wanted[:T] = reached[drawn + 1, columns]
        wanted[T] = wanted[T - 1]
        for t in range(1, T):  # what was seen last belongs to the episode before
            wanted[t] = np.where((~r.valid[t] & r.valid[t - 1])[:, None], wanted[t - 1], wanted[t])
        flat = reached[1:].reshape(T * B, -1), wanted[:T].reshape(T * B, -1)
        info = None if r.kept_info is None else r.kept_info.reshape(T * B, -1)
        reward = self.scale * self.goals.compute_rewards(*flat, info).reshape(T, B)
        terminal = self.goals.compute_terminated(*flat, info)
        terminated = r.terminated if terminal is None else terminal.reshape(T, B)
        for t in range(1, T):  # nothing is to be learned after the goal
            same = first[t] == first[t - 1]
            valid[t] &= ~(same & (terminated[t - 1] | ~valid[t - 1]))
        obs = r.obs.reshape((T + 1) * B, -1).copy()
        self.goals.set_desired(obs, np.arange(len(obs)), wanted.reshape(len(obs), -1))
        return replace(
            r,
            obs=obs.reshape(r.obs.shape),
            reward=reward.astype(np.float32),
            terminated=terminated & valid,
            truncated=over & ~terminated,
            valid=valid,
            has_bootstrap=np.zeros_like(r.has_bootstrap),
        )
