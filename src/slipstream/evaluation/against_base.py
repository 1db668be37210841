"""Decides whether a learned policy replaces the controller of `base`, and sums up how it corrects that."""

from __future__ import annotations

from collections.abc import Sequence

import numpy as np

from slipstream.evaluation.comparison import ROUNDING, compare_players
from slipstream.evaluation.episodes import PlayedEpisode
from slipstream.evaluation.estimate import Estimate
from slipstream.evaluation.repeats import is_one_episode

MIN_PAIRS = 3
MAX_CORRECTIONS = 64  # that a verdict keeps, the largest first


def beats_base(policy: Estimate, base: Estimate, seeds_pair: bool = True) -> bool:
    """Tell whether the 95 % interval of the difference lies above zero."""
    comparison = compare_players(policy, base, "", seeds_pair)
    return comparison.outcome == "better" and comparison.episodes >= MIN_PAIRS


def wins_only_episode(policy: Sequence[PlayedEpisode], base: Sequence[PlayedEpisode]) -> bool:
    """Tell whether every seed gives each player the same episode, and the policy's has the higher return."""
    if not (is_one_episode(policy, base) and base) or policy[0].error or policy[0].cut:
        return False
    return policy[0].total - base[0].total > ROUNDING * abs(base[0].total)


def summarize_corrections(episodes: Sequence[PlayedEpisode]) -> dict[str, tuple[float, float, float]]:
    """Return the minimum, the mean and the maximum of each corrected number, the largest first."""
    ranges = [episode.corrections for episode in episodes if episode.corrections]
    summary = {}
    for name in ranges[0] if ranges else ():
        lows, highs, sums, counts = np.array([each[name] for each in ranges]).T
        summary[name] = float(lows.min()), float(sums.sum() / counts.sum()), float(highs.max())
    largest = sorted(summary, key=lambda name: -max(np.abs(summary[name])))
    return {name: summary[name] for name in largest[:MAX_CORRECTIONS]}
