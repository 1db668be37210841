"""What a round is worth, where the copies of a batch may share a draw and a round is therefore one sample."""

from __future__ import annotations

from collections.abc import Sequence

import numpy as np

from slipstream.verdict.episode import PlayedEpisode, average_repeats, has_rounds


def count_effective_episodes(episodes: Sequence[PlayedEpisode], values: Sequence[float]) -> float:
    """Count the independent episodes whose mean would vary as much as one sample of `average_repeats` does."""
    samples = average_repeats(episodes, values)
    if not has_rounds(episodes) or len(samples) < 2:
        return 1.0
    size = len(values) / len(samples)
    if min(samples) == max(samples):
        return size
    return float(np.clip(np.var(values, ddof=1) / np.var(samples, ddof=1), 1, size))


def measure_design_effect(episodes: Sequence[PlayedEpisode], values: Sequence[float]) -> float:
    """Return the variance of the mean of these values over that of independent ones; at least 1."""
    if not has_rounds(episodes):
        return 1.0
    return len(values) / len(average_repeats(episodes, values)) / count_effective_episodes(episodes, values)


def dilute_extreme(extreme: float | None, episodes: Sequence[PlayedEpisode], values: Sequence[float]) -> float | None:
    """Return the sample in which one episode has this extreme value, as far as the others do not share it."""
    if extreme is None or not has_rounds(episodes):
        return extreme
    mean = float(np.mean(values))
    return mean + (extreme - mean) / count_effective_episodes(episodes, values)
