"""Running mean and variance that many workers can add to (Chan, Golub & LeVeque 1979), and normalizing by them.

A set of moments is one float64 vector `[count, mean (D), sum of squared deviations (D)]`, so it
lives in a parameter slot beside the weights it belongs to.
"""

from __future__ import annotations

import numpy as np

from slipstream.nets.kernels import library
from slipstream.rollout import Array, Rollout
from slipstream.store.running_stats import CLIP as CLIP
from slipstream.store.running_stats import (
    LARGEST,
    Vector,
    compute_invariant_mean_and_scale,
    compute_invariant_reward_scale,
    compute_mean_and_scale,
    compute_moments,
    get_stats_size,
    merge,
)

MAX_SUPPORT_FRACTION = 0.8  # the fraction of a categorical critic's support that the returns so far may fill


class Normalizer:
    """Normalizes with the moments pulled last; gathers new ones for the next push.

    Observations: minus mean, over standard deviation. Rewards: over the standard deviation of the
    discounted return, never minus its mean, which would change the task.
    """

    def __init__(
        self,
        shape: tuple[int, ...],
        obs: bool,
        reward: bool,
        gamma: float,
        epsilon: float = 0.0,
        alike: tuple[slice, slice] | None = None,
        *,
        invariant: bool = False,
        support: float = 0.0,
    ) -> None:
        """`epsilon`: see `Run.normalize_epsilon`; `alike`: features that share their statistics pairwise.

        `invariant`: see `Run.unit_invariant`. `support`: of a categorical critic, within which
        the scaled returns must lie.
        """
        self.support = support
        self.invariant, self.kernels = invariant, library.get_library()
        self.mean_and_scale = compute_invariant_mean_and_scale if invariant else compute_mean_and_scale
        self.epsilon, self.alike = epsilon, alike
        self.features = int(np.prod(shape))
        self.obs, self.reward, self.gamma = obs, reward, gamma
        self.obs_size = get_stats_size(self.features) if obs else 0
        self.size = self.obs_size + (get_stats_size(2 if support else 1) if reward else 0)
        self.mean: Array = np.zeros(shape, np.float32)
        self.scale: Array = np.ones(shape, np.float32)
        self.reward_scale = 1.0
        self.pulled: Vector = np.zeros(self.size)

    def use(self, pulled: Array) -> None:
        """Normalize with these moments from now on."""
        self.pulled[:] = pulled[: self.size]
        if self.obs:
            self._use_observations(pulled[: self.obs_size])
        if self.reward:
            self._use_returns(pulled[self.obs_size : self.size])

    def _use_observations(self, moments: Vector) -> None:
        mean, scale = self.mean_and_scale(moments)
        self.mean[:] = mean.reshape(self.mean.shape)
        self.scale[:] = scale.reshape(self.scale.shape)

    def _use_returns(self, moments: Vector) -> None:
        scale = compute_invariant_reward_scale(moments) if self.invariant else self.mean_and_scale(moments)[1][0]
        if self.support and moments[2]:  # (E G^8 / E G^4)^(1/4) is near the largest return, however rare that is
            peak = (moments[2] + moments[4] / moments[0] / moments[2]) ** 0.25
            scale = min(scale or np.inf, MAX_SUPPORT_FRACTION * self.support / peak)
        self.reward_scale = min(float(scale), LARGEST)

    def include(self, gathered: Array) -> bool:
        """Add a rollout's own moments before it is normalized; True if its observations need normalizing again.

        Otherwise the first rollout, and the first sparse reward, would be learned from in the environment's units.
        """
        first = self.obs and not self.pulled[0]
        if first:
            self._use_observations(gathered[: self.obs_size])
        if self.reward:
            returns = self.pulled[self.obs_size :].copy()
            merge(returns, gathered[self.obs_size : self.size])
            self._use_returns(returns)
        return first

    def observations(self, raw: Array, out: Array, columns: Array | None = None) -> None:
        """Write normalized `raw [B, *shape]` to `out`. (`columns` is for many networks, see `Normalizers`.)"""
        plain = (
            raw.dtype == out.dtype == np.float32 and raw.ndim == 2 and raw.flags.c_contiguous and out.flags.c_contiguous
        )
        if plain and self.kernels:  # the same bits
            self.kernels.standardize(raw, self.mean, self.scale, CLIP, out)
            return
        np.subtract(raw, self.mean, out=out, casting="unsafe")
        out *= self.scale
        np.clip(out, -CLIP, CLIP, out=out)

    def restore_units(self, raw: Array, normalized: Array) -> None:
        """Overwrite `normalized` with `raw`, clipped as it was, so that later statistics give the same input."""
        is_clipped = np.abs(normalized) == CLIP
        if np.count_nonzero(is_clipped):
            raw = np.where(is_clipped, self.mean + normalized / np.where(is_clipped, self.scale, 1), raw)
        normalized[:] = raw

    def scale_rewards(self, reward: Array, columns: Array | None = None) -> None:
        """Scale rewards in place."""
        reward *= self.reward_scale
        if not self.invariant:  # there the statistics include every reward, which bounds it
            np.clip(reward, -CLIP, CLIP, out=reward)

    def gather(self, raw: Array | None, reward: Array, valid: Array, ended: Array, discounted: Array) -> Array:
        """Compute the moments of a rollout's observations and returns; `discounted [B]` carries the returns over."""
        parts = []
        if self.obs and raw is not None:
            # every observation but the last row's, which opens the next rollout
            seen = raw[:-1][valid]  # a terminal observation may be a placeholder
            parts.append(self.measure_observations(seen))
        if self.reward:
            parts.append(compute_return_moments(reward, valid, ended, discounted, self.gamma, bool(self.support)))
        return np.concatenate(parts) if parts else np.zeros(0)

    def measure_observations(self, raw: Array) -> Vector:
        """Compute the moments of observations `[..., *shape]`."""
        return self.adjust_statistics(compute_moments(raw.reshape(-1, self.features)))

    def adjust_statistics(self, stats: Vector) -> Vector:
        """Adjust the observation statistics in place before they are used."""
        rows, mean, squares = stats[0], *np.split(stats[1:], 2)
        if self.alike is not None:
            a, b = self.alike
            apart = mean[a] - mean[b]
            mean[a] = mean[b] = (mean[a] + mean[b]) / 2
            squares[a] = squares[b] = (squares[a] + squares[b]) / 2 + rows * apart * apart / 4
        squares += rows * self.epsilon**2
        return stats


def compute_return_moments(
    reward: Array, valid: Array, ended: Array, discounted: Array, gamma: float, peak: bool = False
) -> Vector:
    """Compute the moments of the discounted returns in valid rows `[T, B]`; `discounted [B]` carries them over.

    `peak`: also those of their fourth powers.
    """
    seen = reward.astype(np.float64)
    for t, ends in enumerate(np.count_nonzero(ended, 1).tolist()):
        discounted *= gamma
        discounted += seen[t]
        seen[t] = discounted
        if ends:
            discounted[ended[t]] = 0.0
    returns = seen[valid][:, None]
    return compute_moments(np.hstack([returns, returns**4]) if peak else returns)


class Normalizers:
    """One `Normalizer` for each network of a multi-agent team; absent agents are ignored.

    Moments lie side by side: of the observations of each network, then of the rewards of each. `columns [B]` says of
    which columns of the environment the rows of an argument are, where they are not all of them in order.
    """

    def __init__(
        self,
        shape: tuple[int, ...],
        obs: bool,
        reward: bool,
        gamma: float,
        network: Array,
        epsilon: float = 0.0,
        last_frozen: bool = False,
        *,
        invariant: bool = False,
        support: float = 0.0,
    ) -> None:
        """`network [agents]` is each agent's network index. With `last_frozen`, the last network's statistics stay."""
        self.network, count = network, int(network.max()) + 1
        self.each = [
            Normalizer(shape, obs, reward, gamma, epsilon, invariant=invariant, support=support) for _ in range(count)
        ]
        self.invariant, self.support = invariant, support
        self.obs, self.reward, self.gamma, self.last_frozen = obs, reward, gamma, last_frozen

    @property
    def obs_size(self) -> int:
        """The length of the observations' moments."""
        return len(self.each) * self.each[0].obs_size

    @property
    def size(self) -> int:
        """The length of all moments."""
        return len(self.each) * self.each[0].size

    def use(self, pulled: Array) -> None:
        """Normalize with these moments from now on."""
        for one, own in zip(self.each, self._split_moments(pulled), strict=True):
            one.use(own)

    def include(self, gathered: Array) -> bool:
        """As `Normalizer.include`, for each network."""
        first = [one.include(own) for one, own in zip(self.each, self._split_moments(gathered), strict=True)]
        return any(first)

    def _split_moments(self, moments: Array) -> list[Array]:
        """The moments of each network."""
        obs, reward = (part.reshape(len(self.each), -1) for part in np.split(moments, [self.obs_size]))
        return [np.concatenate(pair) for pair in zip(obs, reward, strict=True)]

    def _group_columns(self, columns: Array) -> list[Array]:
        """Group the positions in `columns` by the network that they belong to."""
        of = self.network[columns % len(self.network)]
        return [np.flatnonzero(of == g) for g in range(len(self.each))]

    def observations(self, raw: Array, out: Array, columns: Array | None = None) -> None:
        """Write normalized `raw [B, *shape]` to `out`."""
        columns = np.arange(len(raw)) if columns is None else columns
        for one, mine in zip(self.each, self._group_columns(columns), strict=True):
            part = np.empty((len(mine), *raw.shape[1:]), out.dtype)
            one.observations(raw[mine], out=part)
            if len(self.each) > 1:
                part[:, -1] = raw[mine, -1]  # the number of the network
            out[mine] = part  # which may be `raw` itself

    def scale_rewards(self, reward: Array, columns: Array | None = None) -> None:
        """Scale rewards `[T, B]` in place."""
        columns = np.arange(reward.shape[1]) if columns is None else columns
        for one, mine in zip(self.each, self._group_columns(columns), strict=True):
            part = reward[:, mine]
            one.scale_rewards(part)
            reward[:, mine] = part

    def gather(self, raw: Array | None, reward: Array, valid: Array, ended: Array, discounted: Array) -> Array:
        """Compute the moments of a rollout's observations and returns; `discounted [B]` carries the returns over."""
        of_obs, of_reward = [], []
        for one, mine in zip(self.each, self._group_columns(np.arange(valid.shape[1])), strict=True):
            if self.obs and raw is not None:
                rows = raw[:-1, mine][valid[:, mine]].reshape(-1, one.features)
                frozen = self.last_frozen and one is self.each[-1]
                of_obs.append(one.measure_observations(rows[:0] if frozen else rows))
            if self.reward:
                part = discounted[mine]
                of_reward.append(
                    compute_return_moments(
                        reward[:, mine], valid[:, mine], ended[:, mine], part, self.gamma, bool(one.support)
                    )
                )
                discounted[mine] = part
        return np.concatenate([*of_obs, *of_reward]) if self.size else np.zeros(0)


def normalize_rollout(
    by: Normalizer | Normalizers, rollout: Rollout, gathered: Array | None, reward_scale: float
) -> None:
    """Normalize a raw rollout in place, as a collector would that had `gathered` the moments of the whole batch.

    `gathered` is None if the statistics forget: they then include the batch already, and its bootstrap values are raw.
    """
    if gathered is None:
        assert isinstance(by, Normalizer)
        rollout.bootstrap[rollout.has_bootstrap] *= np.float32(by.reward_scale)
    elif np.isfinite(gathered[: by.size]).all():
        by.include(gathered[: by.size])
    if by.obs:
        obs = rollout.obs.reshape(-1, *rollout.obs.shape[2:])  # a copy, if the batch is not full
        by.observations(obs, out=obs)
        rollout.obs = obs.reshape(rollout.obs.shape)
    if by.reward:
        by.scale_rewards(rollout.reward)
    if reward_scale != 1:
        rollout.reward *= np.float32(reward_scale)
