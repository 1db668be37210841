"""Random network distillation (RND; Burda et al. 2018, arXiv 1810.12894): the prediction error is an intrinsic reward.

The process that computes gradients measures the errors on its experience and trains the predictor beside the
algorithm's loss. Errors fall by orders of magnitude, so they are divided by their recent mean over all workers. Where
observations are discrete, a state that was visited earlier in the episode earns nothing.
"""

from __future__ import annotations

import numpy as np

from slipstream.exploration.interface import ActionSelector, LearnedExploration, Sample
from slipstream.exploration.rnd_inputs import InputStatistics
from slipstream.exploration.state_hash import StateHash, Visits
from slipstream.returns import gae
from slipstream.rollout import Array, Drawn, MetricSink, Rollout

GAMMA, LAMBDA = 0.99, 0.95  # of intrinsic rewards, which are not episodic
SCALE = float(np.sqrt(1 - GAMMA**2))  # gives intrinsic returns a standard deviation of about 1
MEANS = 2  # the moving mean of errors, and that of 1, which corrects its bias
WINDOW = 5_000  # observations in that mean


class RND(LearnedExploration):
    """Intrinsic rewards, and the loss of the predictor."""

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
        inputs = self.prepare_inputs(experience, statistics)
        error, value = self.networks.predict(**inputs)
        if isinstance(experience, Rollout):
            error, reward, target, weight = self._reward_rollout(experience, error, value)
        else:
            reward = self.reward(error)
            experience.reward += reward.reshape(experience.reward.shape)
            target = weight = np.zeros(len(error), np.float32)
        if error.size:  # the store adds this to the means
            step = min(error.size / (error.size + WINDOW), self.largest_step)
            statistics[-MEANS:] = step * (np.array([error.mean(dtype=np.float64), 1.0]) - self.means)
        metrics.add("exploration_bonus", float(reward.mean()) if reward.size else 0.0)
        return inputs | {"target": target, "weight": weight}

    def prepare_inputs(self, experience: Rollout | Drawn, statistics: Array) -> dict[str, Array]:
        """Gather and standardize the inputs of the networks, and write their moments into `statistics`."""
        inputs = self.gather_inputs(experience)
        if self.inputs is not None:
            inputs["seen"], statistics[-self.size : -MEANS] = self.inputs.standardize(inputs["seen"])
        return inputs

    def gather_inputs(self, experience: Rollout | Drawn) -> dict[str, Array]:
        """Return the inputs of the networks: a row for each observation of a rollout, or each step of a batch."""
        if not isinstance(experience, Rollout):
            return {"seen": experience.flat_next_obs}
        obs = experience.observations()
        return {"seen": obs.reshape(-1, *obs.shape[2:])}

    def align_errors(self, r: Rollout, error: Array) -> tuple[Array, Array]:
        """Return the error of each step, and whether it has one, from the errors `[T + 1, B]` of the inputs."""
        return error[1:], r.valid & ~r.has_bootstrap  # else the next observation is of a new episode

    def _reward_rollout(self, r: Rollout, error: Array, value: Array) -> tuple[Array, Array, Array, Array]:
        """Errors and rewards of the real transitions; targets and weights of the intrinsic value function."""
        T, B = r.valid.shape
        value = value.reshape(T + 1, B)
        error, real = self.align_errors(r, error.reshape(T + 1, B))
        new = real if r.again is None else real & ~r.again
        reward = np.where(new, self.reward(error), np.float32(0))
        never = np.zeros(real.shape, bool)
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
        if self.to_advantages:
            r.bonus = advantage
        else:
            r.reward += reward
        target, weight = np.zeros((T + 1, B), np.float32), np.zeros((T + 1, B), np.float32)
        target[:T], weight[:T] = advantage + value[:T], r.valid
        return error[real], reward[real], target.ravel(), weight.ravel()


class _Selector(ActionSelector):
    def __init__(self, sample: Sample, buckets: StateHash | None, envs: int, size: int) -> None:
        super().__init__(sample)
        self.buckets, self.size, self.marks_revisits = buckets, size, buckets is not None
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
