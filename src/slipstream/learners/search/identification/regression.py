"""Weighted least squares that outliers do not decide."""

from __future__ import annotations

import numpy as np

from slipstream.rollout import Array

RIDGE = 1e-6
FREE_HANDICAP = 2
ADMM_ITERATIONS = 200


def regress(x: Array, y: Array, weights: Array, passes: int) -> tuple[Array, Array]:
    """Return the coefficients of a ridge regression, and the moments of `x`. Each further pass discounts outliers."""
    share = weights / weights.sum()
    for _ in range(passes):
        rooted = x * np.sqrt(share)[:, None]
        moments = rooted.T @ rooted + RIDGE * np.eye(x.shape[1])
        coefficients = np.linalg.solve(moments, x.T @ (y * share[:, None]))
        misses = np.square(y - x @ coefficients)
        usual = share @ misses + 1e-12 * (share @ np.square(y)) + 1e-300
        share = weights / (1 + (misses / usual).mean(1) / 4)
        share /= share.sum()
    return coefficients, moments


def fit_quadratic(x: Array, target: Array, weights: Array, passes: int) -> tuple[float, Array]:
    """Fit target = x' C x. Return the mean absolute error as a fraction of a constant's, and C.

    C is positive semidefinite unless a free one fits much better, as where a reward is a product of two numbers.
    """
    variances, axes = np.linalg.eigh((x.T * weights) @ x)
    white = axes[:, variances > 1e-9] / np.sqrt(variances[variances > 1e-9] + 1e-4)
    z = x @ white
    first, second = np.triu_indices(z.shape[1])
    twice = np.where(first == second, 1, np.sqrt(2))
    terms = z[:, first] * z[:, second] * twice
    weights = weights / np.square(1 + np.square(z).mean(1))  # a large z would decide by its fourth power
    free, moments = regress(terms, target[:, None], weights, passes)
    fits = _make_convex(free[:, 0], moments, z.shape[1]), free[:, 0]
    errors = [weights @ np.abs(target - np.maximum(terms @ fit, 0)) for fit in fits]
    is_free = bool(FREE_HANDICAP * errors[1] < errors[0])
    coefficients = fits[is_free]
    error = errors[is_free]
    form = np.zeros((z.shape[1], z.shape[1]))
    form[first, second] = form[second, first] = coefficients / twice
    return float(error / (weights @ np.abs(target - np.median(target)) + 1e-300)), white @ form @ white.T


def _make_convex(coefficients: Array, moments: Array, size: int) -> Array:
    """Return the positive semidefinite form that is nearest in the regression's own metric, by ADMM."""
    first, second = np.triu_indices(size)
    twice = np.where(first == second, 1, np.sqrt(2))
    penalty = 0.1 * np.trace(moments) / len(moments)
    solver = np.linalg.inv(moments + penalty * np.eye(len(moments)))
    pull = moments @ coefficients
    projected = coefficients
    dual = np.zeros_like(coefficients)
    form = np.zeros((size, size))
    for _ in range(ADMM_ITERATIONS):
        fitted = solver @ (pull + penalty * (projected - dual))
        form[second, first] = (fitted + dual) / twice
        values, axes = np.linalg.eigh(form)
        projected = (axes * np.maximum(values, 0) @ axes.T)[first, second] * twice
        dual += fitted - projected
    return projected
