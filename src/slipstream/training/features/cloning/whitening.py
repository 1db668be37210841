"""Whitened inputs for the first layers of a clone.

A controller's error is often the small difference of two large features, such as a reading and its set point. In
whitened coordinates that difference has variance 1, so the clone copies it precisely and the critic can tell what it
costs. The transform is then folded into the weights, so the policy remains an ordinary network.
"""

from __future__ import annotations

import numpy as np

from slipstream.rollout import Array

MAX_FEATURES = 256
MIN_SAMPLES_PER_FEATURE = 100
RIDGE = 1e-4  # limits the gain to 100
MIN_VARIANCE = 1e-7  # a direction with less is no signal, as with the sum of a one-hot vector


def compute_whitening(obs: Array) -> Array | None:
    """Compute the symmetric matrix that decorrelates standardized observations `[N, D]`; None if they are too few."""
    samples, features = obs.shape
    if features > MAX_FEATURES or samples < MIN_SAMPLES_PER_FEATURE * features:
        return None
    wide = obs.astype(np.float64)
    variances, directions = np.linalg.eigh(wide.T @ wide / samples)
    gains = np.where(variances > MIN_VARIANCE, 1 / np.sqrt(np.abs(variances) + RIDGE), 1.0)
    return np.asarray(directions * gains @ directions.T)
