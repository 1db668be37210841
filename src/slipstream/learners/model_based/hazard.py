"""Terminations that no action causes, as when the user of a room leaves it.

A learned probability of termination always depends a little on the state, by chance. Where an end is worth much more or
less than going on, the policy would follow that dependence instead of the rewards. So the probability may depend on
what the policy controls only if the data show that it does.
"""

from __future__ import annotations

from statistics import NormalDist

import numpy as np

from slipstream.algos.mbpg import TERMINATION_PRIOR
from slipstream.learners.model_based.dataset import Dataset
from slipstream.nets.skip_mlp import SkipMLP
from slipstream.rollout import Array

MIN_ENDS = 20  # fewer could not show a cause
SIGNIFICANCE = 0.01  # of all tests of a round together
MAX_NUMBERS = 2_000_000  # of the outcomes that the tests and the fit read; the newest rows are kept
NEWTON_STEPS = 12
RIDGE = 1.0  # keeps the weights finite where a countdown separates the ends from all other steps
LOGIT = 2  # the output of the reward model


def compute_scores(covariates: Array, ages: Array, ended: Array) -> Array:
    """Return the score statistic of Cox's model (1972) for each covariate `[N, K]`, which is normal without an effect.

    z = sum(x - m) / sqrt(sum(v)) over the ends, where m and v are the mean and the variance of x among all steps of the
    same age. A comparison with all steps would blame whatever settles in the course of an episode.
    """
    order = np.argsort(ages, kind="stable")
    _, firsts, counts = np.unique(ages[order], return_index=True, return_counts=True)
    x = covariates[order].astype(np.float64)
    centred = x - np.repeat(np.add.reduceat(x, firsts) / counts[:, None], counts, 0)
    variances = np.add.reduceat(np.square(centred), firsts) / counts[:, None]
    spread = np.sqrt(np.add.reduceat(ended[order], firsts) @ variances)
    return np.asarray(ended[order] @ centred / np.maximum(spread, 1e-6))


def are_ends_uncaused(outcomes: Array, ages: Array, ended: Array) -> bool:
    """Tell whether there are many ends, and neither the size nor the sign of an outcome `[N, K]` predicts them."""
    if ended.sum() < MIN_ENDS:
        return False
    scores = compute_scores(np.hstack([outcomes, np.square(outcomes - np.median(outcomes, 0))]), ages, ended)
    return bool(np.abs(scores).max() < NormalDist().inv_cdf(1 - SIGNIFICANCE / (2 * len(scores))))


def fit_hazard(features: Array, ended: Array) -> Array:
    """Fit the logit of an end as a linear function of `[N, K]` by Newton's method; the last weight is the constant."""
    x = np.hstack([features, np.ones((len(features), 1))], dtype=np.float64)
    ridge = np.append(np.full(features.shape[1], RIDGE), 1e-9)
    weights = np.zeros(x.shape[1])
    weights[-1] = np.log(ended.sum() / max(1.0, len(ended) - ended.sum()))
    for _ in range(NEWTON_STEPS):
        p = 0.5 + 0.5 * np.tanh(x @ weights / 2)
        hessian = (x.T * p * (1 - p)) @ x + np.diag(ridge)
        step = np.linalg.solve(hessian, x.T @ (ended - p) - ridge * weights)
        weights += step / max(1.0, np.abs(step).max() / 2)  # a full step overshoots where ends are rare
    return weights


def restrict_termination(data: Dataset, exogenous: Array, sizes: SkipMLP, weights: Array) -> None:
    """If no action causes the ends, let the reward model predict them from the exogenous features alone."""
    rows = data.by_time[-MAX_NUMBERS // data.outcomes.shape[1] :]
    ended = data.terminated[rows].astype(np.float64)
    if not ended.any():
        return
    outcomes = data.outcomes[rows]
    given = np.flatnonzero(exogenous)
    controlled = np.delete(outcomes, [*given, *(given + len(exogenous))], 1)
    if not are_ends_uncaused(controlled, data.ages[rows], ended):
        return
    *slopes, constant = fit_hazard(outcomes[:, given], ended)
    *_, last, skip, bias = sizes.view_layers(weights)
    last[:, LOGIT] = 0
    skip[:, LOGIT] = 0
    skip[given, LOGIT] = slopes
    bias[0, LOGIT] = constant - TERMINATION_PRIOR
