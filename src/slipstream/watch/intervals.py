"""The 95 % intervals of a mean, of a rate, and of bootstrap samples. No other module computes an interval."""

from __future__ import annotations

import math
from collections.abc import Sequence
from dataclasses import dataclass
from typing import TYPE_CHECKING

import numpy as np

from slipstream.watch.iqm import compute_iqm

if TYPE_CHECKING:
    from slipstream.rollout import Array

ROUNDING = 1e-6  # of a return: rewards are float32, so sums of the same rewards differ in their last digits
TAIL = 0.025  # the probability on each side of an interval
STUDENT_T = (12.706, 4.303, 3.182, 2.776, 2.571)  # the 97.5 % quantiles for 1 to 5 degrees of freedom
MIN_CONSTANT_SAMPLES = 3  # fewer equal values do not show that there is no variance
RESAMPLES = 2_000
RESAMPLES_AT_ONCE = 100  # bounds the memory for many values
BISECTIONS = 40


@dataclass(frozen=True)
class Interval:
    """A mean with its 95 % interval, whose ends are infinite for too few values."""

    mean: float
    low: float
    high: float

    @property
    def margin(self) -> float:
        """The distance from the mean to the farther end."""
        return max(self.mean - self.low, self.high - self.mean)


def estimate_margin(values: Sequence[float]) -> float:
    """Return half the width of Student's 95 % interval of the mean; it is infinite for too few values."""
    degrees = len(values) - 1
    if degrees < 1 or (len(values) < MIN_CONSTANT_SAMPLES and min(values) == max(values)):
        return math.inf
    quantile = STUDENT_T[degrees - 1] if degrees <= len(STUDENT_T) else 1.96 + 2.372 / degrees + 3.2 / degrees**2
    return quantile * float(np.std(values, ddof=1)) / math.sqrt(len(values))


def estimate_mean(values: Sequence[float], lowest: float | None = None, highest: float | None = None) -> Interval:
    """Return Student's interval, widened to Gaffke's bound on each side on which a rare extreme value is known."""
    mean = float(np.mean(values))
    margin = estimate_margin(values)
    low = mean - margin
    high = mean + margin
    if lowest is not None:
        low = min(low, _sample_gaffke_interval(values, min(lowest, *values))[0])
    if highest is not None:
        high = max(high, _sample_gaffke_interval(values, max(highest, *values))[1])
    return Interval(mean, low, high)


def _sample_gaffke_interval(values: Sequence[float], bound: float) -> tuple[float, float]:
    """Average the values and the bound with Dirichlet(1, ..., 1) weights, and return the quantiles of that mean."""
    rng = np.random.default_rng(0)
    points = np.append(values, bound)
    means = []
    for _ in range(RESAMPLES // RESAMPLES_AT_ONCE):
        weights = rng.standard_exponential((RESAMPLES_AT_ONCE, len(points)))
        means.append(weights @ points / weights.sum(1))
    low, high = find_central_interval(np.concatenate(means))
    return float(low), float(high)


def subtract_means(first: Interval, second: Interval) -> Interval:
    """Return the interval of the difference of two independent means; the margins add in quadrature."""
    difference = first.mean - second.mean
    below = math.hypot(first.mean - first.low, second.high - second.mean)
    above = math.hypot(first.high - first.mean, second.mean - second.low)
    return Interval(difference, difference - below, difference + above)


def estimate_rate(count: int, total: int) -> Interval:
    """Return the Clopper-Pearson interval of a probability."""
    return Interval(count / total, 1 - _bound_rate(total - count, total), _bound_rate(count, total))


def _bound_rate(count: int, total: int) -> float:
    """Find the probability p at which P(Binomial(total, p) <= count) = TAIL."""
    if count == total:
        return 1.0
    successes = np.arange(count + 1)
    log_binomials = np.append(0, np.log((total - successes[:-1]) / successes[1:]).cumsum())
    low = count / total
    high = 1.0
    for _ in range(BISECTIONS):
        p = (low + high) / 2
        if np.exp(log_binomials + successes * math.log(p) + (total - successes) * math.log1p(-p)).sum() > TAIL:
            low = p
        else:
            high = p
    return high


def find_central_interval(samples: Array, level: float = 1 - 2 * TAIL) -> tuple[Array, Array]:
    """Return the percentile interval over the first axis of bootstrap samples."""
    low, high = np.quantile(samples, [(1 - level) / 2, (1 + level) / 2], axis=0)
    return low, high


def bootstrap_iqm(values: Array, resamples: int = RESAMPLES, level: float = 1 - 2 * TAIL) -> tuple[Array, Array]:
    """Return the percentile bootstrap interval of the interquartile mean over the first axis of `values`."""
    samples = np.random.default_rng(0).choice(values, (resamples, len(values)))
    return find_central_interval(compute_iqm(samples.swapaxes(0, 1)), level)
