"""CMA-ES: the covariance matrix adaptation evolution strategy (Hansen 2016, arXiv 1604.00772), on a small policy.

Equations have the numbers of that tutorial. Beyond `full_covariance` weights the covariance is diagonal (Ros and Hansen
2008). This file is the update alone; `learners/search/evolution/` decides which episodes rank the candidates.

The state is plain arrays rather than an object of the packages `cma` or `cmaes`. Theirs can be stored only by pickle,
and a stored run must resume and replay in later versions.
"""

from __future__ import annotations

import math
from dataclasses import dataclass

import numpy as np

from slipstream.config.declarations import option
from slipstream.config.ranges import AT_LEAST_ONE, NOT_NEGATIVE, POSITIVE, at_least
from slipstream.rollout import Array

DEFAULTS_OF = "cmaes"
SEARCH = {
    "step_size": (0.05, 1.0),
    "population": [12, 16, 32],
    "max_episodes": [4, 32, 256],
    "net.units": [0, 4, 8, 16],
}
MIN_RELATIVE_STEP = 1e-4  # of the first step size; below it, the search has converged


@dataclass(frozen=True)
class Hyperparameters:
    """Hyperparameters of CMA-ES."""

    population: int = option(16, at_least(4), fixed=True)
    """Candidates in each generation."""
    step_size: float = option(0.2, POSITIVE)
    """Initial standard deviation of a weight, for standardized inputs and actions in [-1, 1]. With `init` it is the
    largest that the calibration tries."""
    max_episodes: int = option(256, AT_LEAST_ONE, fixed=True)
    """The most episodes for each candidate; their number rises from 1 while the ranking is unreliable."""
    episode_steps: int = option(10_000, AT_LEAST_ONE)
    """Steps after which an episode of the search is cut."""
    part_steps: int = option(0, NOT_NEGATIVE, fixed=True)
    """The first episodes are cut after so many steps, which double with every 12 generations or tests; 0: none."""
    full_covariance: int = option(300, NOT_NEGATIVE, fixed=True)
    """The most weights with a full covariance matrix; more get a diagonal one."""
    active: bool = True
    """Also reduce the variance in the directions of the worst candidates (active CMA). On unless it is false."""


class Search:
    """The distribution N(mean, step_size^2 C). All attributes are arrays or numbers, so that checkpoints hold them."""

    def __init__(self, hyper: Hyperparameters, mean: Array, step_size: float) -> None:
        n = len(mean)
        self.population = hyper.population
        self.is_active = hyper.active
        self.mean = mean
        self.step_size = step_size
        self.first_step_size = step_size
        self.generation = 0
        self.step_path = np.zeros(n)
        self.covariance_path = np.zeros(n)
        self.is_diagonal = n > hyper.full_covariance
        self.covariance = np.ones(n) if self.is_diagonal else np.eye(n)
        self.axes = np.zeros((0, 0)) if self.is_diagonal else np.eye(n)  # C = axes diag(deviations^2) axes^T
        self.deviations = np.ones(n)

    def ask(self, rng: np.random.Generator) -> Array:
        """Sample the candidates `[population, n]` of a generation (eqs. 38 to 40)."""
        steps = rng.standard_normal((self.population, len(self.mean))) * self.deviations
        if not self.is_diagonal:
            steps = steps @ self.axes.T
        return np.asarray(self.mean + self.step_size * steps)

    def tell(self, candidates: Array, returns: Array) -> None:
        """Update the distribution by the ranks of the candidates' returns (eqs. 41 to 47)."""
        n = len(self.mean)
        by_rank = math.log((self.population + 1) / 2) - np.log(np.arange(1, self.population + 1))
        half = self.population // 2
        weights = by_rank[:half] / by_rank[:half].sum()
        effective = 1 / float(weights @ weights)
        ranked = (candidates[np.argsort(-returns, kind="stable")] - self.mean) / self.step_size
        steps = ranked[:half]
        step = weights @ steps
        self.mean = self.mean + self.step_size * step
        self.generation += 1

        rate = (effective + 2) / (n + effective + 5)
        damping = 1 + 2 * max(0.0, math.sqrt((effective - 1) / (n + 1)) - 1) + rate
        self.step_path = (1 - rate) * self.step_path + math.sqrt(rate * (2 - rate) * effective) * self._whiten_step(
            step
        )
        expected_length = math.sqrt(n) * (1 - 1 / (4 * n) + 1 / (21 * n * n))
        length = float(np.linalg.norm(self.step_path)) / expected_length
        self.step_size *= math.exp(min(1.0, rate / damping * (length - 1)))
        is_stalled = length / math.sqrt(1 - (1 - rate) ** (2 * self.generation)) >= 1.4 + 2 / (n + 1)
        self._adapt_covariance(ranked, weights, by_rank[half:], effective, is_stalled)

    def has_converged(self) -> bool:
        """Tell whether further generations would hardly move the mean."""
        return bool(self.step_size * self.deviations.max() < MIN_RELATIVE_STEP * self.first_step_size)

    def _whiten_step(self, step: Array) -> Array:
        """Return C^(-1/2) step."""
        if self.is_diagonal:
            return np.asarray(step / self.deviations)
        return np.asarray(self.axes @ (step @ self.axes / self.deviations))

    def _adapt_covariance(
        self, ranked: Array, weights: Array, worst: Array, effective: float, is_stalled: bool
    ) -> None:
        """`weights` are those of the best steps in `ranked`, and `worst` the unscaled ones of the others."""
        n = len(self.mean)
        steps = ranked[: len(weights)]
        path_rate = (4 + effective / n) / (n + 4 + 2 * effective / n)
        speed = (n + 2) / 3 if self.is_diagonal else 1.0
        rank_one = min(1.0, speed * 2 / ((n + 1.3) ** 2 + effective))
        rank_mu = min(1 - rank_one, speed * 2 * (effective - 1.75 + 1 / effective) / ((n + 2) ** 2 + effective))
        kept = 1 - rank_one - rank_mu
        path = (1 - path_rate) * self.covariance_path
        if is_stalled:
            kept += rank_one * path_rate * (2 - path_rate)
        else:
            path += math.sqrt(path_rate * (2 - path_rate) * effective) * (weights @ steps)
        self.covariance_path = path
        if self.is_active and kept > 0:  # eqs. 46 and 50 to 53
            effective_worst = worst.sum() ** 2 / (worst @ worst)
            limits = 1 + rank_one / rank_mu, 1 + 2 * effective_worst / (effective + 2)
            total = min(*limits, (1 - rank_one - rank_mu) / (n * rank_mu))
            lengths = np.array([np.sum(self._whiten_step(step) ** 2) for step in ranked[len(weights) :]])
            kept += rank_mu * total
            weights = np.concatenate([weights, -total * worst / worst.sum() * n / np.maximum(lengths, 1e-12)])
            steps = ranked

        if self.is_diagonal:
            self.covariance = kept * self.covariance + rank_one * path**2 + rank_mu * weights @ steps**2
            self.deviations = np.sqrt(self.covariance)
            return
        update = rank_one * np.outer(path, path) + rank_mu * (steps.T * weights) @ steps
        self.covariance = kept * self.covariance + update
        if self.generation % max(1, n // 20) == 0:  # C changes slowly, and its decomposition takes O(n^3)
            variances, self.axes = np.linalg.eigh(self.covariance)
            self.deviations = np.sqrt(np.maximum(variances, 1e-14 * variances[-1]))
