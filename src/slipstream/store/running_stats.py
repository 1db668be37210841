"""Running mean and variance that many workers can add to (Chan, Golub & LeVeque 1979).

The statistics of D features are one float64 vector `[count, mean (D), sum of squared deviations (D)]`, so they
live in a parameter slot beside the weights they belong to.
"""

from __future__ import annotations

import numpy as np
from numpy.typing import NDArray

Vector = NDArray[np.float64]
CLIP = 10.0  # bound of normalized observations and rewards
LARGEST = float(np.finfo(np.float32).max)  # a reward such as exp(-100) would get an infinite scale


def get_stats_size(features: int) -> int:
    """Length of the vector that holds the moments of `features` features."""
    return 1 + 2 * features


def compute_moments(x: NDArray[np.floating]) -> Vector:
    """Moments of the rows of `x [N, D]`."""
    n, d = x.shape
    out = np.zeros(get_stats_size(d))
    if n:
        wide = x.astype(np.float64)
        mean = wide.mean(axis=0)
        out[0] = n
        out[1 : 1 + d] = mean
        out[1 + d :] = ((wide - mean) ** 2).sum(axis=0)
    return out


def merge(into: Vector, other: Vector) -> None:
    """Add `other` to `into` in place; the result is that of all rows together."""
    d = (len(into) - 1) // 2
    if other[0] == 0:
        return
    total = into[0] + other[0]
    delta = other[1 : 1 + d] - into[1 : 1 + d]
    into[1 + d :] += other[1 + d :] + delta**2 * (into[0] * other[0] / total)
    into[1 : 1 + d] += delta * (other[0] / total)
    into[0] = total


def merge_each(into: Vector, other: Vector, sizes: tuple[int, ...]) -> None:
    """Merge sets of moments that lie side by side, of these lengths, each with its own.

    Those of features have an odd length; an even one says that it is plain sums.
    """
    at = 0
    for length in sizes:
        here, there = into[at : at + length], other[at : at + length]
        if length % 2:
            merge(here, there)
        else:
            here += there
        at += length


def subtract_each(total: Vector, before: Vector, sizes: tuple[int, ...]) -> Vector:
    """Return the moments that `merge_each` has added to `before` to make `total`."""
    difference, at = total - before, 0
    for length in sizes:
        new, old, out = (a[at : at + length] for a in (total, before, difference))
        d, n = (length - 1) // 2, out[0]
        if length % 2 and n:
            out[1 : 1 + d] = (new[0] * new[1 : 1 + d] - old[0] * old[1 : 1 + d]) / n
            apart = out[1 : 1 + d] - old[1 : 1 + d]
            out[1 + d :] = np.maximum(out[1 + d :] - apart**2 * (old[0] * n / new[0]), 0)
        elif length % 2:
            out[:] = 0
        at += length
    return difference


def compute_mean_and_scale(moments: Vector, floor: float = 1e-8) -> tuple[Vector, Vector]:
    """Mean and 1/std, each `[D]`. A feature that never varied is left unscaled, never divided by 0.

    Before two rows have been seen the scale is 1.
    """
    d = (len(moments) - 1) // 2
    if moments[0] < 2:
        return moments[1 : 1 + d].copy(), np.ones(d)
    variance = moments[1 + d :] / moments[0]
    scale = np.where(variance > floor, 1.0 / np.sqrt(np.maximum(variance, floor)), 1.0)
    return moments[1 : 1 + d].copy(), scale


def compute_invariant_mean_and_scale(moments: Vector) -> tuple[Vector, Vector]:
    """Mean and 1/std, each `[D]`, with no threshold that has a unit: a feature that has not varied has scale 0.

    A standard deviation below float32's resolution at the mean is rounding, not variation.
    """
    d = (len(moments) - 1) // 2
    mean, deviation = moments[1 : 1 + d].copy(), np.sqrt(moments[1 + d :] / max(moments[0], 1))
    varies = deviation > np.maximum(1e-7 * np.abs(mean), 1e-30)
    return mean, np.divide(1.0, deviation, out=np.zeros(d), where=varies)


def compute_invariant_reward_scale(moments: Vector) -> float:
    """Compute the factor of the rewards from the moments of their returns; 0 while every return has been 0."""
    mean, scale = (each[0] for each in compute_invariant_mean_and_scale(moments))
    if mean:  # returns that hardly vary still have a size
        scale = min(scale or np.inf, CLIP / abs(mean))
    return min(float(scale), LARGEST)
