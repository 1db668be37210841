"""The number of episodes for each candidate, which rises while the ranking is unreliable."""

from __future__ import annotations

from dataclasses import dataclass

import numpy as np

from slipstream.rollout import Array

UNRELIABLE, RELIABLE = 0.5, 0.8  # rank correlations between two halves of the seeds
FACTOR = 1.05  # for each generation, so that no single noisy correlation decides
MAX_STEP_FRACTION = 1 / 240  # of all steps so far, for one generation; CMA-ES needs hundreds of generations


@dataclass
class Effort:
    """`episodes` is fractional, so that small changes add up."""

    episodes: float = 1.0

    def adapt(self, returns: Array, steps_per_seed: float, steps_so_far: int, most: int) -> float:
        """Adapt to a generation's returns `[candidates, seeds]`, and return their reliability; NaN with one seed."""
        reliability = measure_reliability(returns)
        if reliability > RELIABLE:
            self.episodes /= FACTOR
        elif not reliability > UNRELIABLE:  # or it is unknown
            self.episodes *= FACTOR
        affordable = MAX_STEP_FRACTION * steps_so_far / max(1.0, steps_per_seed)
        self.episodes = max(1.0, min(self.episodes, affordable, most))
        return reliability


def measure_reliability(returns: Array) -> float:
    """Return Spearman's correlation between the candidates' means on the even seeds and on the odd ones."""
    if returns.shape[1] < 2:
        return float("nan")
    ranks = []
    for half in (returns[:, ::2], returns[:, 1::2]):
        means = half.mean(1)
        if not np.ptp(means):
            return 0.0
        ranks.append((means[:, None] > means).sum(1) - (means[:, None] < means).sum(1))
    return float(np.corrcoef(ranks)[0, 1])
