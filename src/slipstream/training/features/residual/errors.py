"""Finds control errors and sharply peaked features in the observations of a controller's episodes.

An altitude and its set point may each vary by hundreds of metres, while the reward is about the last metre between
them. A network with standardized inputs hardly sees that.
"""

from __future__ import annotations

from collections.abc import Sequence

import numpy as np
from gymnasium import spaces

from slipstream.envs.core.error_features import ErrorFeature, ErrorFeatures
from slipstream.envs.core.spaces import Space, is_image, is_integer_box, list_leaves, make_observation_encoder
from slipstream.policies.linear_weights import name_space_features
from slipstream.rollout import Array

MIN_STEPS, MAX_FEATURES = 50, 64
MAX_PAIRS = MAX_PEAKS = 12
PAIR_GAP = 0.3  # of the median deviations of both features, for the median of their distance
STEADY_GAP = 0.02  # of a steady set point's size; few episodes do not show how much that varies
STEADY_SPREAD = 0.6  # or of the standard deviations of both
STEADY_CHANGES = 0.1  # of the steps
PEAK_WIDTH = 0.1  # of its standard deviation, for the lower quartile of a peaked feature's distance to its median
LEAST_WIDTH = 1e-3  # likewise
ROUNDING = 1e-6  # of a float32


def find_error_features(space: Space, observations: Sequence[object]) -> list[ErrorFeature]:
    """List each error, each on a logarithmic scale, and the peaked features on one; nothing for large spaces."""
    encoder = make_observation_encoder(space)
    if len(encoder.shape) != 1 or not 0 < encoder.floats <= MAX_FEATURES or len(observations) < MIN_STEPS:
        return []
    x = np.array([encoder.encode(obs) for obs in observations], np.float64)
    if not np.isfinite(x).all():
        return []
    sizes = [encoder.floats] if isinstance(space, spaces.Box) else [at.stop - at.start for *_, at, _ in encoder.places]
    is_real = np.repeat([_is_real(leaf) for leaf in list_leaves(space)], sizes)
    changes = (np.diff(x, axis=0) != 0).mean(0)
    lively = np.flatnonzero(is_real & (changes >= STEADY_CHANGES)).tolist()
    pairs = _find_pairs(x, lively, is_real, changes)[:MAX_PAIRS]
    errors = [ErrorFeature(i, j, 0.0, _choose_width(x[:, i] - x[:, j], x[:, i])) for i, j in pairs]
    others = [i for i in lively if not any(i in pair for pair in pairs)]
    return [*(each._replace(width=0.0) for each in errors), *errors, *_find_peaks(x, others)[:MAX_PEAKS]]


def _is_real(leaf: Space) -> bool:
    return isinstance(leaf, spaces.Box) and not (is_integer_box(leaf) or is_image(leaf))


def _find_pairs(x: Array, lively: list[int], is_real: Array, changes: Array) -> list[tuple[int, int]]:
    """Give each feature the set point that it follows most closely. That is the one of both that moves less."""
    deviations = np.median(np.abs(x - np.median(x, 0)), 0)
    sizes = np.median(np.abs(x), 0)
    motion = changes + 1e-3 * np.abs(np.diff(x, axis=0)).mean(0) / np.maximum(x.std(0), 1e-30)
    found = []
    for i in lively:
        distances = np.median(np.abs(x - x[:, i : i + 1]), 0)
        allowed = PAIR_GAP * np.minimum(deviations, deviations[i])
        of_steady = np.maximum(STEADY_GAP * sizes, STEADY_SPREAD * np.minimum(x.std(0), x[:, i].std()))
        allowed = np.maximum(allowed, of_steady * (changes < STEADY_CHANGES))
        is_other = is_real & (motion < motion[i]) & (allowed > 0) & (x != x[:, i : i + 1]).any(0)
        gaps = np.where(is_other, distances / np.maximum(allowed, 1e-30), np.inf)
        if gaps.min() < 1:
            found.append((float(gaps.min()), i, int(gaps.argmin())))
    return [(i, j) for _, i, j in sorted(found)]


def _find_peaks(x: Array, columns: list[int]) -> list[ErrorFeature]:
    peaks = []
    for i in columns:
        centre = float(np.float32(np.median(x[:, i])))
        width = _choose_width(x[:, i] - centre, x[:, i])
        if width < PEAK_WIDTH * x[:, i].std():
            peaks.append(ErrorFeature(i, centre=centre, width=width))
    return sorted(peaks, key=lambda each: each.width / x[:, each.feature].std())


def _choose_width(errors: Array, values: Array) -> float:
    least = max(LEAST_WIDTH * errors.std(), ROUNDING * np.abs(values).max())
    return float(f"{max(np.quantile(np.abs(errors), 0.25), least):.3g}")


def describe_error_features(texts: Sequence[str], space: Space) -> str:
    """Name them for the user; `space` is the environment's own."""
    features = ErrorFeatures(texts).each
    names = name_space_features(space)
    errors = [f"{names[each.feature]} - {names[each.set_point]}" for each in features if not each.width]
    peaks = [names[each.feature] for each in features if each.set_point < 0]
    parts = [f"the errors {', '.join(errors)}, also on a logarithmic scale"] if errors else []
    parts += [f"{', '.join(peaks)} on a logarithmic scale"] if peaks else []
    return ", and ".join(parts)
