"""The confidence intervals of a mean, of a rate, and of bootstrap samples. No other module computes an interval."""

from __future__ import annotations

import math
from collections.abc import Sequence
from dataclasses import dataclass
from functools import lru_cache
from statistics import fmean, pvariance
from typing import TYPE_CHECKING

import numpy as np

if TYPE_CHECKING:  # the scheduler of a race loads only this module of the package
    from slipstream.verdict.episode import Array

ROUNDING = 1e-6  # of a return: rewards are float32, so sums of the same rewards differ in their last digits
TAIL = 0.025  # the probability on each side of an interval
STUDENT_T = (12.706, 4.303, 3.182, 2.776, 2.571)  # the 97.5 % quantiles for 1 to 5 degrees of freedom
MIN_CONSTANT_SAMPLES = 3  # fewer equal values do not show that there is no variance
RESAMPLES = 2_000
MIN_TAIL_RESAMPLES = 10  # that fall into a tail
MAX_RESAMPLES = 100_000
WEIGHTS_AT_ONCE = 250_000  # bounds the memory for many values
BISECTIONS = 40
# A sample whose mean is too high has also missed some of the skewness. Both tables are by the number of values, and
# are the least that keep the false wins of `benchmarks.learning.false_wins` below 5 %.
UNSEEN_SKEWNESS = {3: 1.8, 4: 2.2, 6: 2.4, 8: 2.2, 12: 1.7, 16: 1.2, 20: 0.6, 30: 0.0}
SKEW_FACTORS = {30: 2.5, 60: 1.5}
QUADRATURE_POINTS = 20_000
# A gap is far if it exceeds both: standard errors, and this fraction of the larger return.
MIN_GAP_ERRORS, MIN_GAP_FRACTION = 4.0, 0.25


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


def allot_tail(test_number: int) -> float:
    """Return the probability of a false claim that the k-th test of the same data may have.

    This is alpha spending: the sum of TAIL / k² over all k is 4.1 %.
    """
    return TAIL / test_number**2


def estimate_margin(values: Sequence[float], tail: float = TAIL) -> float:
    """Return half the width of Student's interval of the mean; it is infinite for too few values."""
    degrees = len(values) - 1
    if degrees < 1 or (len(values) < MIN_CONSTANT_SAMPLES and min(values) == max(values)):
        return math.inf
    return find_student_quantile(degrees, tail) * float(np.std(values, ddof=1)) / math.sqrt(len(values))


def estimate_joint_margin(samples: Sequence[Array], tail: float = TAIL) -> float:
    """Return the margin of an estimate whose error is the sum of those of these samples' means (Welch 1947)."""
    if min(map(len, samples)) < 2:
        return math.inf
    variances = np.array([np.var(sample, ddof=1) / len(sample) for sample in samples])
    if not variances.any():
        return 0.0
    fractions = variances / variances.sum()
    degrees = 1 / sum(fraction**2 / (len(sample) - 1) for fraction, sample in zip(fractions, samples, strict=True))
    return find_student_quantile(math.floor(degrees + ROUNDING), tail) * math.sqrt(variances.sum())


@lru_cache(maxsize=1024)
def find_student_quantile(degrees: int, tail: float) -> float:
    """Find the t with P(T > t) = tail. With t = sqrt(degrees) / tan(x), the density of x is sin(x)^(degrees - 1)."""
    if tail == TAIL:  # the usual case, which a table answers at once
        return STUDENT_T[degrees - 1] if degrees <= len(STUDENT_T) else 1.96 + 2.372 / degrees + 3.2 / degrees**2
    edges = np.linspace(0, math.pi / 2, QUADRATURE_POINTS)
    masses = np.append(0, np.cumsum(np.sin((edges[1:] + edges[:-1]) / 2) ** (degrees - 1)))
    return math.sqrt(degrees) / math.tan(np.interp(2 * tail * masses[-1], masses, edges))


def estimate_mean(
    values: Sequence[float], lowest: float | None = None, highest: float | None = None, tail: float = TAIL
) -> Interval:
    """Return Student's interval, widened to Gaffke's bound on each side on which a rare extreme value is known."""
    mean = float(np.mean(values))
    margin = estimate_margin(values, tail)
    low = mean - margin
    high = mean + margin
    if lowest is not None:
        low = min(low, _sample_gaffke_bound(values, min(lowest, *values), tail))
    if highest is not None:
        high = max(high, _sample_gaffke_bound(values, max(highest, *values), 1 - tail))
    return Interval(mean, low, high)


def bound_skewed_mean(values: Sequence[float], tail: float) -> float:
    """Lower Student's bound by the Cornish-Fisher term g (2t² + 1) / 6√n, for the skewness -g that is plausible.

    A few values may look symmetric only because they lack the rare low ones.
    """
    interval = estimate_mean(values, tail=tail)
    if min(values) == max(values):
        return interval.low
    deviation = float(np.std(values, ddof=1))
    skewness = float(np.mean(((np.asarray(values) - interval.mean) / deviation) ** 3))
    quantile = find_student_quantile(len(values) - 1, tail)
    count = len(values)
    allowance = max(0.0, _interpolate(UNSEEN_SKEWNESS, count) - _interpolate(SKEW_FACTORS, count) * skewness)
    return interval.low - allowance * (2 * quantile**2 + 1) * deviation / (6 * count)


def _interpolate(table: dict[int, float], count: int) -> float:
    return float(np.interp(count, list(table), list(table.values())))


def _sample_gaffke_bound(values: Sequence[float], bound: float, quantile: float) -> float:
    """Average the values and the bound with Dirichlet(1, ..., 1) weights, and return a quantile of that mean."""
    rng = np.random.default_rng(0)
    points = np.append(values, bound)
    resamples = min(MAX_RESAMPLES, max(RESAMPLES, round(MIN_TAIL_RESAMPLES / min(quantile, 1 - quantile))))
    rows = math.ceil(WEIGHTS_AT_ONCE / len(points))
    means = []
    for first in range(0, resamples, rows):
        weights = rng.standard_exponential((min(rows, resamples - first), len(points)))
        means.append(weights @ points / weights.sum(1))
    return float(np.quantile(np.concatenate(means), quantile))


def subtract_means(first: Interval, second: Interval) -> Interval:
    """Return the interval of the difference of two independent means; the margins add in quadrature."""
    difference = first.mean - second.mean
    below = math.hypot(first.mean - first.low, second.high - second.mean)
    above = math.hypot(first.high - first.mean, second.mean - second.low)
    return Interval(difference, difference - below, difference + above)


@lru_cache(maxsize=1024)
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


def is_far_below(lower: Sequence[float], higher: Sequence[float]) -> bool:
    """Tell whether one series of returns is below another by many standard errors, and by much of their size."""
    if min(len(lower), len(higher)) < 5:
        return False
    low = fmean(lower)
    high = fmean(higher)
    error = math.sqrt(max(pvariance(lower), pvariance(higher)) * (1 / len(lower) + 1 / len(higher)))
    return high - low > max(MIN_GAP_ERRORS * error, MIN_GAP_FRACTION * max(abs(low), abs(high)))


def bound_unseen_rate(samples: int) -> float:
    """Return the 95 % upper bound of the rate of an event that none of so many samples has shown."""
    return float(1 - (2 * TAIL) ** (1 / max(1, samples)))
