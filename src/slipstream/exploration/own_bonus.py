"""A bonus of the user's, which is added to the rewards that are learned from. It may learn as RND does."""

from __future__ import annotations

from zlib import crc32

import numpy as np

from slipstream.errors import ConfigError
from slipstream.exploration.interface import Exploration
from slipstream.rollout import Array, Drawn, MetricSink, Rollout, Sequences


class OwnExploration(Exploration):
    """Its state is in its networks alone."""

    has_loss = True

    def __init__(self, weight: float, seed: int) -> None:
        self.weight = np.float32(weight)
        self.seed = seed

    def before_update(self, experience: Rollout | Drawn, statistics: Array, metrics: MetricSink) -> dict[str, Array]:
        """See `Exploration.before_update`. Raises ConfigError if a bonus is not finite."""
        is_real, transitions = _select_transitions(experience)
        action = transitions["action"]
        if not len(action):
            return {}
        entropy = np.random.SeedSequence([self.seed, experience.version, crc32(action.tobytes())])
        transitions["key"] = entropy.generate_state(len(action)).astype(np.int64)
        (bonus,) = self.networks.predict(**transitions)
        if not np.isfinite(bonus).all() and all(np.isfinite(array).all() for array in transitions.values()):
            raise ConfigError("explore: the bonus is NaN or infinite for a finite transition; it must be finite")
        experience.reward[is_real] += self.weight * bonus
        metrics.add("exploration_bonus", float(self.weight * bonus.mean()))
        return transitions


def _select_transitions(experience: Rollout | Drawn) -> tuple[Array, dict[str, Array]]:
    """Mark the steps whose next observation is of the same episode, and copy them out."""
    shape = experience.reward.shape
    if isinstance(experience, Rollout):
        seen = experience.observations()
        obs, next_obs = seen[:-1], seen[1:]
        is_real = experience.valid & ~experience.starts[1:]
    else:
        obs, next_obs = (x.reshape(*shape, *x.shape[1:]) for x in (experience.flat_obs, experience.flat_next_obs))
        is_real = experience.valid if isinstance(experience, Sequences) else np.ones(shape, bool)
    return is_real, {"obs": obs[is_real], "action": experience.action[is_real], "next_obs": next_obs[is_real]}
