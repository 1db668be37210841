"""Hindsight experience replay (HER) for on-policy rollouts: relabelling with achieved goals.

The actions were chosen for the original goal. Importance weights correct for that (Rauber et al. 2019, arXiv
1711.06006), and V-trace truncates them.
"""

from __future__ import annotations

from dataclasses import replace

import numpy as np

from slipstream.config.values import Json
from slipstream.envs.core.goals import Goals
from slipstream.experience.normalizer import Normalizer, compute_return_moments
from slipstream.rollout import Array, Forward, Rollout, allocate_aligned
from slipstream.store.running_stats import merge
from slipstream.training.features.hindsight.open_episodes import OpenEpisodes, Past

NOT_JOINED = ("moments", "mask_after", "epsilon", "error")  # the arrays of a rollout that no loss reads by column


class HindsightRollouts:
    """Appends relabelled copies of a rollout's columns, and normalizes the observations of all."""

    def __init__(
        self, goals: Goals, times: int, scale: float, *, normalizer: Normalizer, pulled: Array, act: Forward
    ) -> None:
        """Each column is added `times` times with other goals, and `scale` multiplies its normalized rewards.

        `pulled` always holds the statistics that were pulled last, and `act` uses the weights that learn.
        """
        self.goals = goals
        self.times = times
        self.scale = scale
        self.normalizer = normalizer
        self.pulled = pulled
        self.act = act
        self.episodes = OpenEpisodes()

    def __call__(self, rollout: Rollout, rng: np.random.Generator) -> Rollout:
        """The rollout, followed by its columns with a goal drawn for each episode in them."""
        columns = len(rollout.state)
        past = None
        has_state = np.ones(columns, bool)
        if rollout.state.size:
            past = self.episodes.advance(rollout)
            has_state = rollout.starts[0] | past.starts.any(0)
        copies = [self._relabel_once(rollout, has_state, rng) for _ in range(self.times)]
        joined = _join_columns([rollout, *copies])
        if self.normalizer.reward:
            self._normalize_rewards(joined, slice(columns, None))
        joined.reward[:, columns:] *= np.float32(self.scale)
        if past is not None:
            self._recompute_states(joined, past)
        self._normalize_observations(joined.obs)
        return joined

    def save(self) -> dict[str, Array]:
        """See `RolloutTransform.save`."""
        return self.episodes.save()

    def restore(self, arrays: dict[str, Array]) -> None:
        """See `RolloutTransform.restore`."""
        self.episodes.restore(arrays)

    def _normalize_rewards(self, r: Rollout, relabelled: slice) -> None:
        """The statistics include the relabelled returns, as those that were played may all be 0."""
        normalizer = self.normalizer
        reward = r.reward[:, relabelled]
        ended = r.terminated | r.truncated | ~r.valid
        earlier = np.zeros(reward.shape[1])
        moments = compute_return_moments(
            reward, r.valid[:, relabelled], ended[:, relabelled], earlier, normalizer.gamma
        )
        if np.isfinite(moments).all():
            merge(r.moments[normalizer.obs_size : normalizer.size], moments)
        if normalizer.invariant:
            normalizer.use(self.pulled)  # a worker that pulls again has sent the rollout's own moments before
            normalizer.include(r.moments)
        normalizer.scale_rewards(reward)

    def _normalize_observations(self, obs: Array) -> None:
        if self.normalizer.obs:
            rows = obs.reshape(-1, *obs.shape[2:])
            self.normalizer.observations(rows, out=rows)

    def _recompute_states(self, r: Rollout, past: Past) -> None:
        """Give each relabelled episode the state that the policy would have, had it seen that goal from the start."""
        played = past.starts.shape[1]
        columns = played + np.flatnonzero(r.valid[0, played:] & ~r.starts[0, played:])
        if not len(columns):
            return
        starts = past.starts.take(columns % played, 1)
        steps = 1 + int(starts[::-1].argmax(0).max())
        obs = allocate_aligned((steps, len(columns), *r.obs.shape[2:]), r.obs.dtype)
        obs[:] = past.obs[-steps:, columns % played]
        rows = obs.reshape(steps * len(columns), -1)
        wanted = self.goals.get_desired(r.obs[0, columns].reshape(len(columns), -1))
        self.goals.set_desired(rows, np.arange(len(rows)), np.tile(wanted, (steps, 1)))
        self._normalize_observations(obs)
        state = allocate_aligned((len(columns), r.state.shape[1]), r.state.dtype)
        for seen, begins in zip(obs, starts[-steps:], strict=True):
            state[:] = self.act(seen, state, begins)[1]
        r.state[columns] = state

    def _relabel_once(self, r: Rollout, has_state: Array, rng: np.random.Generator) -> Rollout:
        """Copy a rollout with other goals, and their raw rewards. A column's first episode needs `has_state [B]`."""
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
        valid[0] &= has_state
        reached = self.goals.get_achieved(r.obs.reshape((T + 1) * B, -1)).reshape(T + 1, B, -1)
        wanted = np.empty_like(reached)
        wanted[:T] = reached[drawn + 1, columns]
        wanted[T] = wanted[T - 1]
        for t in range(1, T):  # what was seen last belongs to the episode before
            wanted[t] = np.where((~r.valid[t] & r.valid[t - 1])[:, None], wanted[t - 1], wanted[t])
        flat = reached[1:].reshape(T * B, -1), wanted[:T].reshape(T * B, -1)
        info = None if r.kept_info is None else r.kept_info.reshape(T * B, -1)
        reward = self.goals.compute_rewards(*flat, info).reshape(T, B)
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


def _join_columns(rollouts: list[Rollout]) -> Rollout:
    """Put the columns of rollouts side by side, in new arrays."""
    joined: Json = {}
    for name, array in vars(rollouts[0]).items():
        if isinstance(array, np.ndarray) and name not in NOT_JOINED:
            axis = 0 if name == "state" else 1
            shape = list(array.shape)
            shape[axis] *= len(rollouts)
            joined[name] = allocate_aligned(tuple(shape), array.dtype)
            np.concatenate([vars(each)[name] for each in rollouts], axis, out=joined[name])
    return replace(rollouts[0], **joined, mask_after=None, samples=int(joined["valid"].sum()))
