"""Ranks feasible policies by their returns, and the others below them by their violations (Deb 2000)."""

from __future__ import annotations

from collections.abc import Sequence

import numpy as np

from slipstream.learners.search.batches import Results
from slipstream.rollout import Array
from slipstream.verdict.metrics import Constraint


def measure_metrics(results: Results, constraints: Sequence[Constraint]) -> tuple[Array, Array]:
    """Return the means and the deviations `[policies, constraints]` on a batch's new seeds."""
    batch = results.batch
    metrics = [each.metric for each in constraints]
    rows = [[each.read_value(episode.name_metrics(metrics)) for each in metrics] for episode in results.list_episodes()]
    values = np.reshape(rows, (len(batch.weights), len(batch.seeds), -1))[:, : len(batch.seeds) - batch.kept]
    known = np.ma.masked_invalid(values)  # an episode that has raised counts against the return
    return known.mean(1).filled(np.nan), known.std(1).filled(0.0)


def measure_violations(constraints: Sequence[Constraint], means: Array, deviations: Array, errors: float) -> Array:
    """Sum each policy's violations, with margins of so many standard errors."""
    violations = np.zeros(len(means))
    deviations = np.broadcast_to(deviations, means.shape)
    for policy, index in np.ndindex(means.shape):
        mean = float(means[policy, index])
        violations[policy] += constraints[index].measure_violation(mean, float(deviations[policy, index]), errors)
    return violations


def rank_feasible_first(returns: Array, violations: Array) -> Array:
    """Return scores in the order of that ranking."""
    scores = np.empty(len(returns))
    scores[np.lexsort((returns, -violations))] = np.arange(len(returns))
    return scores
