"""Weighted least squares that outliers do not decide."""

from __future__ import annotations

import numpy as np

from slipstream.rollout import Array

RIDGE = 1e-6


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
    """Fit target = x' C x. Return the mean absolute error as a fraction of a constant's, and C."""
    variances, axes = np.linalg.eigh((x.T * weights) @ x)
    white = axes[:, variances > 1e-9] / np.sqrt(variances[variances > 1e-9] + 1e-4)
    z = x @ white
    first, second = np.triu_indices(z.shape[1])
    twice = np.where(first == second, 1, np.sqrt(2))
    terms = z[:, first] * z[:, second] * twice
    weights = weights / np.square(1 + np.square(z).mean(1))  # a large z would decide by its fourth power
    coefficients = regress(terms, target[:, None], weights, passes)[0][:, 0]
    error = weights @ np.abs(target - np.maximum(terms @ coefficients, 0))
    form = np.zeros((z.shape[1], z.shape[1]))
    form[first, second] = form[second, first] = coefficients / twice
    return float(error / (weights @ np.abs(target - np.median(target)) + 1e-300)), white @ form @ white.T
