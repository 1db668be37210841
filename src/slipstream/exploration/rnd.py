"""Random network distillation (RND; Burda et al. 2018, arXiv 1810.12894): the prediction error is an intrinsic reward.

The process that computes gradients measures the errors on its experience and trains the predictor beside the
algorithm's loss. Errors fall by orders of magnitude, so they are divided by their recent mean over all workers. Where
observations are discrete, a state that was visited earlier in the episode earns nothing.
"""

from __future__ import annotations

import numpy as np

from slipstream.exploration.interface import ActionSelector, Exploration, Sample
from slipstream.exploration.intrinsic_returns import GAMMA, add_intrinsic_rewards
from slipstream.exploration.rnd_inputs import InputStatistics
from slipstream.exploration.state_hash import StateHash, Visits
from slipstream.rollout import Array, Drawn, MetricSink, Rollout

SCALE = float(np.sqrt(1 - GAMMA**2))  # gives intrinsic returns a standard deviation of about 1
MEANS = 2  # the moving mean of errors, and that of 1, which corrects its bias
WINDOW = 5_000  # observations in that mean


class RND(Exploration):
    """Intrinsic rewards, and the loss of the predictor."""

    has_loss = True

    def __init__(
        self,
        bonus: float,
        *,
        to_advantages: bool,
        workers: int = 1,
        buckets: StateHash | None = None,
        inputs: InputStatistics | None = None,
    ) -> None:
        """`bonus` weights the intrinsic reward, which has a separate value function if `to_advantages`.

        `buckets`: finds revisited states, if observations are discrete. `inputs`: standardizes observations.
        """
        self.bonus, self.to_advantages, self.buckets, self.inputs = np.float32(bonus), to_advantages, buckets, inputs
        self.largest_step = 0.5 / workers  # of the moving means, which all workers move at once
        self.means = np.zeros(MEANS)
        self.sizes = (MEANS,) if inputs is None else (inputs.size, MEANS)

    def use(self, shared: Array) -> None:
        """See `Exploration.use`."""
        self.means = shared[-MEANS:]
        if self.inputs is not None:
            self.inputs.pulled = shared[:-MEANS]

    def selector(self, sample: Sample, steps: int, envs: int, deferred: bool) -> ActionSelector:
        """See `Exploration.selector`."""
        return _Selector(sample, None if deferred else self.buckets, envs, self.size)

    def reward(self, error: Array) -> Array:
        """The intrinsic rewards of prediction errors."""
        mean, one = self.means if self.means[1] > 0 else (float(error.mean()) if error.size else 1.0, 1.0)
        return np.asarray(error * np.float32(float(self.bonus) * SCALE * one / max(mean, 1e-30)), np.float32)

    def before_update(self, experience: Rollout | Drawn, statistics: Array, metrics: MetricSink) -> dict[str, Array]:
        """See `Exploration.before_update`."""
        if isinstance(experience, Rollout):
            obs = experience.observations()
            obs = self._standardize_observations(obs.reshape(-1, *obs.shape[2:]), statistics)
            error, reward, target, weight = self._reward_rollout(experience, obs)
        else:
            obs = self._standardize_observations(experience.flat_next_obs, statistics)
            error, _ = self.networks.predict(seen=obs)
            reward = self.reward(error)
            experience.reward += reward.reshape(experience.reward.shape)
            target = weight = np.zeros(len(obs), np.float32)
        if error.size:  # the store adds this to the means
            step = min(error.size / (error.size + WINDOW), self.largest_step)
            statistics[-MEANS:] = step * (np.array([error.mean(dtype=np.float64), 1.0]) - self.means)
        metrics.add("exploration_bonus", float(reward.mean()) if reward.size else 0.0)
        return {"seen": obs, "target": target, "weight": weight}

    def _standardize_observations(self, obs: Array, statistics: Array) -> Array:
        if self.inputs is not None:
            obs, statistics[-self.size : -MEANS] = self.inputs.standardize(obs)
        return obs

    def _reward_rollout(self, r: Rollout, obs: Array) -> tuple[Array, Array, Array, Array]:
        """Errors and rewards of the real transitions; targets and weights of the intrinsic value function."""
        T, B = r.valid.shape
        error, value = (x.reshape(T + 1, B) for x in self.networks.predict(seen=obs))
        real = r.valid & ~r.has_bootstrap  # else the next observation is of a new episode
        new = real if r.again is None else real & ~r.again
        reward = np.where(new, self.reward(error[1:]), np.float32(0))
        return error[1:][real], reward[real], *add_intrinsic_rewards(r, reward, value, self.to_advantages)


class _Selector(ActionSelector):
    def __init__(self, sample: Sample, buckets: StateHash | None, envs: int, size: int) -> None:
        super().__init__(sample, size)
        self.buckets, self.marks_revisits = buckets, buckets is not None
        self.visits = Visits(envs, 0 if buckets is None else buckets.size)

    def after_rollout(self, rollout: Rollout, obs: Array, metrics: MetricSink) -> Array:
        if self.buckets is not None:
            np.logical_not(
                self.visits.mark_first_visits(self.buckets.hash_rollout(obs[1:]), rollout.starts[1:]), out=rollout.again
            )
        return np.zeros(self.size)  # `before_update` fills it

    def save(self) -> dict[str, Array]:
        return self.visits.save() if self.marks_revisits else {}

    def restore(self, arrays: dict[str, Array]) -> None:
        self.visits.restore(arrays)
