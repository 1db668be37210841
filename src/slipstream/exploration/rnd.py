"""A reward for what a network cannot foretell yet (random network distillation, Burda et al. 2018, arXiv 1810.12894).

Whoever makes gradients finds out what is new in its experience, with the weights pulled last, and learns to foretell it
beside the algorithm's own loss. Errors are divided by their mean in what all workers have seen last: they fall by
orders of magnitude, and what is new is what is foretold worse than the rest. Where observations can be told apart, what
has been seen before in its episode is worth nothing.
"""

from __future__ import annotations

from typing import Any

import numpy as np
from numpy.typing import NDArray

from slipstream.exploration.places import Places
from slipstream.exploration.rnd_inputs import InputStatistics
from slipstream.nets.novelty import Novelty
from slipstream.nets.novelty_backprop import NoveltyDerivative
from slipstream.returns import gae
from slipstream.rollout import Batch, Rollout, Sequences

Array = NDArray[Any]
Networks = Novelty | NoveltyDerivative
GAMMA, LAMBDA = 0.99, 0.95  # of rewards for what is new, whose episodes never end
SMALL = float(np.sqrt(1 - GAMMA**2))  # so that returns of errors as different as they are large deviate by about 1
MEANS = 2  # the moving mean of errors, and that of 1, which corrects its bias
LATEST = 5_000  # observations that errors are compared with


class Distillation:
    """What is new, and how to learn that it no longer is."""

    def __init__(
        self, bonus: float, to_advantages: bool, workers: int = 1, places: Places | None = None,
        inputs: InputStatistics | None = None,
    ) -> None:  # fmt: skip
        """`bonus`: weight beside the task's rewards; `to_advantages`: the algorithm adds what is new to these.

        `places`: by which observations are told apart, if they can be. `inputs`: standardizes observations.
        """
        self.bonus, self.to_advantages, self.places, self.inputs = np.float32(bonus), to_advantages, places, inputs
        self.most = 0.5 / workers  # share of a rollout in the means; all workers add to them at once
        self.means = np.zeros(MEANS)
        self.sizes = (MEANS,) if inputs is None else (inputs.size, MEANS)
        self.size = sum(self.sizes)

    def use(self, pulled: Array) -> None:
        """Use these statistics from now on."""
        self.means = pulled[-MEANS:]
        if self.inputs is not None:
            self.inputs.pulled = pulled[:-MEANS]

    def reward(self, error: Array) -> Array:
        """What errors are worth."""
        mean, one = self.means if self.means[1] > 0 else (float(error.mean()) if error.size else 1.0, 1.0)
        return np.asarray(error * np.float32(float(self.bonus) * SMALL * one / max(mean, 1e-30)), np.float32)

    def gather(self) -> Array:
        """What an actor adds to them: nothing; `begin` does."""
        return np.zeros(self.size)

    def begin(self, novelty: Networks, experience: Any, moments: Array) -> tuple[dict[str, Array], float]:
        """Say in a rollout or batch what is new in it; what is to be learned of that, and the mean reward.

        The errors are put among `moments`, which end with theirs.
        """
        if isinstance(experience, Rollout):
            seen = experience.observations()
            seen = self._standardized(seen.reshape(-1, *seen.shape[2:]), moments)
            rows, error, reward = self._rollout(novelty, experience, seen)
        else:
            rows, error, reward = self._drawn(novelty, experience, self._standardized(experience.then_seen, moments))
        if error.size:  # what is added up moves the means
            share = min(error.size / (error.size + LATEST), self.most)
            moments[-MEANS:] = share * (np.array([error.mean(dtype=np.float64), 1.0]) - self.means)
        return rows, float(reward.mean()) if reward.size else 0.0

    def _standardized(self, seen: Array, moments: Array) -> Array:
        if self.inputs is not None:
            seen, moments[-self.size : -MEANS] = self.inputs.standardize(seen)
        return seen

    def _rollout(self, novelty: Networks, r: Rollout, seen: Array) -> tuple[dict[str, Array], Array, Array]:
        T, B = r.valid.shape
        error, value = (x.reshape(T + 1, B) for x in novelty.judge(seen))
        there = r.valid & ~r.has_bootstrap  # else the next observation is not what the action led to
        new = there if r.again is None else there & ~r.again
        reward = np.where(new, self.reward(error[1:]), np.float32(0))
        never = np.zeros(there.shape, bool)
        advantage = gae(reward, value, never, never, ~never, np.zeros_like(reward), never, GAMMA, LAMBDA)
        if self.to_advantages:
            r.bonus = advantage
        else:
            r.reward += reward
        target, weight = np.zeros((T + 1, B), np.float32), np.zeros((T + 1, B), np.float32)
        target[:T], weight[:T] = advantage + value[:T], r.valid
        rows = {"seen": seen, "target": target.ravel(), "weight": weight.ravel()}
        return rows, error[1:][there], reward[there]

    def _drawn(self, novelty: Networks, batch: Batch | Sequences, seen: Array) -> tuple[dict[str, Array], Array, Array]:
        error, _ = novelty.judge(seen)
        reward = self.reward(error)
        batch.reward += reward.reshape(batch.reward.shape)
        nothing = np.zeros(len(seen), np.float32)
        return {"seen": seen, "target": nothing, "weight": nothing}, error, reward
