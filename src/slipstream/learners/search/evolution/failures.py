"""The seeds of rare failures, which a few episodes for each candidate would not show.

They are a stratum of their own: with the frequency w of failures on new seeds, a policy's estimate is
(1 - w) mean(new seeds) + w mean(kept seeds).
"""

from __future__ import annotations

from dataclasses import dataclass, field

import numpy as np

from slipstream.rollout import Array

MAX_KEPT = 16
MIN_EPISODES = 16  # from which quartiles say what is usual
OUTLIER_RANGES = 6.0  # interquartile ranges below the lower quartile; a Gaussian return is never there
HALF_LIFE_FRACTION = 0.3  # of all examined episodes, as the counts are of earlier policies


@dataclass
class Failures:
    """`found` and `recent` are counts of failures and of episodes, which fade."""

    seeds: Array = field(default_factory=lambda: np.zeros(0, np.int64))
    found: float = 0.0
    recent: float = 0.0
    examined: int = 0
    threshold: float = -np.inf

    @property
    def weight(self) -> float:
        """The frequency w."""
        return self.found / max(1.0, self.recent)

    def set_threshold(self, returns: Array) -> None:
        """Take the return below which an episode is a failure from those of the incumbent."""
        if len(returns) >= MIN_EPISODES:
            lower, upper = np.quantile(returns, [0.25, 0.75])
            self.threshold = float(lower - OUTLIER_RANGES * (upper - lower))

    def examine(self, seeds: Array, returns: Array) -> None:
        """Look for failures among the returns `[policies, seeds]` on new seeds."""
        has_failed = (returns < self.threshold).any(0)
        self.examined += len(seeds)
        fading = 0.5 ** (len(seeds) / (HALF_LIFE_FRACTION * self.examined))
        self.found = fading * self.found + float((returns < self.threshold).mean(0).sum())
        self.recent = fading * self.recent + len(seeds)
        self.seeds = np.concatenate([self.seeds, seeds[has_failed]])[-MAX_KEPT:]

    def choose(self, count: int, rng: np.random.Generator) -> Array:
        """Sample up to `count` of the kept seeds."""
        return np.asarray(rng.permutation(self.seeds)[:count])

    def weigh_seeds(self, seeds: int, kept: int) -> Array:
        """Return the weight of each of a batch's seeds in an estimate; the last `kept` are of failures."""
        if not kept:
            return np.full(seeds, 1 / seeds)
        new = seeds - kept
        return np.repeat([(1 - self.weight) / new, self.weight / kept], [new, kept])
