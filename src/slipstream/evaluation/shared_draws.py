"""The copies of a batch with one seed may share a draw, such as the weather. Their episodes are then not independent.

A comparison therefore plays several rounds, and keeps only so many episodes of each that they count as independent.
"""

from __future__ import annotations

import math
from collections.abc import Collection, Mapping, Sequence
from itertools import combinations

import numpy as np

from slipstream.config.run import Run
from slipstream.planning import allotment
from slipstream.verdict.episode import PlayedEpisode

ROUNDS, MIN_ROUNDS = 8, 4  # with fewer than the least, the variance between the rounds is unknown
MAX_DESIGN_EFFECT = 1.1  # the variance of the mean over that of independent episodes, which may remain
SHARED = (
    "the copies of the batch may share a random draw, as the returns differ between its resets; so only {} of its "
    "episodes count. More episodes give more resets"
)


def count_round_episodes(run: Run, has_opponents: bool) -> int:
    """Count the episodes that a test takes from one round of a batched simulator; 1 for any other."""
    size = max(1, run.vector_size)
    most = max(1, allotment.MANY_EPISODES // (2 * ROUNDS))  # the longest test then has twice the rounds
    return min(size, most) if run.has_one_seed and has_opponents else size


def _measure_design_effect(rounds: Sequence[Sequence[float]]) -> float:
    """Return F of the analysis of variance, which estimates 1 + (m - 1) ρ for m values with the correlation ρ."""
    groups = [np.array(values) for values in rounds if len(values)]
    count = sum(map(len, groups))
    if len(groups) < MIN_ROUNDS or count == len(groups):
        return math.inf
    mean = np.concatenate(groups).mean()
    between = sum(len(group) * (group.mean() - mean) ** 2 for group in groups) / (len(groups) - 1)
    within = sum(((group - group.mean()) ** 2).sum() for group in groups) / (count - len(groups))
    if between <= (1e-6 * mean) ** 2:
        return 1.0
    return float(between / within) if within else math.inf


def keep_independent(
    played: Mapping[str, list[PlayedEpisode]], compared: Collection[str]
) -> dict[str, list[PlayedEpisode]]:
    """Keep the first episodes of each round, by the returns of the `compared` players and by their differences."""
    rounds: dict[tuple[int, int], list[tuple[int, int]]] = {}
    for key, own in sorted({each.key: each.round for name in compared for each in played[name] if each.round}.items()):
        rounds.setdefault(own, []).append(key)
    if not rounds:
        return dict(played)
    returns = [{each.key: each.total for each in played[name] if not each.error} for name in compared]
    differences = [{key: a[key] - b[key] for key in a.keys() & b.keys()} for a, b in combinations(returns, 2)]
    effect = max(
        _measure_design_effect([[values[key] for key in keys if key in values] for keys in rounds.values()])
        for values in returns + differences
    )
    size = max(map(len, rounds.values()))
    if effect <= MAX_DESIGN_EFFECT:
        return dict(played)
    kept = 1 + int((size - 1) * (MAX_DESIGN_EFFECT - 1) / (effect - 1))
    dropped = {key for keys in rounds.values() for key in keys[kept:]}
    return {name: [each for each in own if each.key not in dropped] for name, own in played.items()}
