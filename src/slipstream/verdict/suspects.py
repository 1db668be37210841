"""Finds the sizes within the ranges of `robust` at which a policy most probably violates a limit.

The episodes of its test have drawn their sizes from all ranges at once, so they map its costs. One episode says
little of a mean, so these sizes are only suspects, which the stress test then plays.
"""

from __future__ import annotations

import math

import numpy as np

from slipstream.verdict.episode import Array, PlayedEpisode, list_completed
from slipstream.verdict.metrics import Constraint
from slipstream.verdict.perturbations import Ranges, Stress
from slipstream.verdict.record import Play, PlayerId, TestRecord

MAX_EPISODES = 1_000  # their distances take the square of that in memory


def list_suspects(record: TestRecord, player: PlayerId) -> list[Stress]:
    """List for each limit the worst corner, and the worst episode and neighbourhood if these exceed it."""
    episodes = [each for each in list_completed(record.plays[player].episodes) if each.sizes][:MAX_EPISODES]
    controller = next((record.plays[other] for other in record.opponents), Play())
    suspects = []
    for constraint in record.yardstick.constraints:
        excesses = _measure_excesses(constraint, episodes, controller)
        is_measured = np.isfinite(excesses)
        if is_measured.any():
            sizes = [each.sizes for each, is_kept in zip(episodes, is_measured, strict=True) if is_kept]
            suspects += _find_worst_sizes(record.robust, sizes, excesses[is_measured])
    return list(dict.fromkeys(suspects))


def _measure_excesses(constraint: Constraint, episodes: list[PlayedEpisode], controller: Play) -> Array:
    read = constraint.metric.read_value
    limits = [constraint.limit] * len(episodes)
    if constraint.is_relative:
        theirs = {each.key: read(each.metrics) for each in list_completed(controller.episodes)}
        limits = [constraint.factor * theirs.get(each.key, math.nan) for each in episodes]
    return np.asarray(constraint.sign * np.subtract([read(each.metrics) for each in episodes], limits))


def _find_worst_sizes(ranges: Ranges, sizes: list[dict[str, float]], excesses: Array) -> list[Stress]:
    lows, highs = np.transpose(list(ranges.values()))
    points = (np.array([[each[name] for name in ranges] for each in sizes]) - lows) / np.maximum(highs - lows, 1e-30)
    distances = sum((column[:, None] - column) ** 2 for column in points.T)
    neighbours = np.argsort(distances, axis=1)[:, : math.ceil(math.sqrt(len(points)))]
    found = [sizes[each.argmax()] for each in (excesses, excesses[neighbours].mean(1)) if each.max() > 0]
    # Random draws seldom come near a corner of several ranges.
    slopes = np.linalg.lstsq(points - points.mean(0), excesses - excesses.mean(), rcond=None)[0]
    found.append({name: ends[int(slope > 0)] for (name, ends), slope in zip(ranges.items(), slopes, strict=True)})
    return [Stress.combine({name: each[name] for name in ranges}) for each in found]
