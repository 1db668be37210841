"""Means of returns with their 95 % intervals, and the paired difference of two players."""

from __future__ import annotations

import math
from collections.abc import Sequence
from dataclasses import dataclass
from typing import Literal

import numpy as np

from slipstream.training.evaluation.episodes import PlayedEpisode
from slipstream.watch.digits import format_figure

Outcome = Literal["better", "worse", "not distinguishable"]
STUDENT_T = (12.706, 4.303, 3.182, 2.776, 2.571)  # the 97.5 % quantiles for 1 to 5 degrees of freedom
MIN_CONSTANT_SAMPLES = 3  # fewer equal values do not show that there is no variance


def estimate_margin(values: Sequence[float]) -> float:
    """Return half the width of Student's 95 % interval of the mean; it is infinite for too few values."""
    degrees = len(values) - 1
    if degrees < 1 or (len(values) < MIN_CONSTANT_SAMPLES and min(values) == max(values)):
        return math.inf
    quantile = STUDENT_T[degrees - 1] if degrees <= len(STUDENT_T) else 1.96 + 2.372 / degrees + 3.2 / degrees**2
    return quantile * float(np.std(values, ddof=1)) / math.sqrt(len(values))


@dataclass(frozen=True)
class Comparison:
    """A policy against another player, on the same episodes.

    Attributes:
        name, mean: the other player's name and mean return.
        difference: the policy's mean return minus the other's.
        low, high: the 95 % interval of the difference; None for too few episodes.
        outcome: `better`, `worse` or `not distinguishable`, said of the policy.
    """

    name: str
    mean: float
    episodes: int
    difference: float
    low: float | None
    high: float | None
    outcome: Outcome

    @classmethod
    def from_margin(cls, name: str, mean: float, episodes: int, difference: float, margin: float) -> Comparison:
        """Decide the outcome by half the width of the interval."""
        # Rewards are float32, so sums of the same rewards differ in their last digits.
        clear = abs(difference) > max(margin, 1e-6 * abs(mean))
        outcome: Outcome = "not distinguishable" if not clear else "better" if difference > 0 else "worse"
        low, high = (difference - margin, difference + margin) if math.isfinite(margin) else (None, None)
        return cls(name, mean, episodes, difference, low, high, outcome)

    @property
    def relation(self) -> str:
        """The outcome with its preposition."""
        return f"{self.outcome} {'from' if self.outcome == 'not distinguishable' else 'than'}"

    def __str__(self) -> str:
        interval = ""
        if self.low is not None and self.high is not None:
            interval = f", 95 % interval {format_figure(self.low)} to {format_figure(self.high)}"
        return (
            f"{self.relation} {self.name} (mean return {format_figure(self.mean)}) with "
            f"{self.episodes} paired episodes: "
            f"difference {format_figure(self.difference)}{interval}"
        )


def compare_paired(ours: Sequence[PlayedEpisode], theirs: Sequence[PlayedEpisode], name: str) -> Comparison:
    """Compare two players on the episodes that both have played, of which there must be one."""
    own = {episode.key: episode.total for episode in ours}
    shared = [episode for episode in theirs if episode.key in own]
    differences = [own[episode.key] - episode.total for episode in shared]
    mean, margin = average_return(shared), estimate_margin(differences)
    return Comparison.from_margin(name, mean, len(shared), float(np.mean(differences)), margin)


def compare_unpaired(ours: Sequence[float], theirs: Sequence[float], name: str) -> Comparison:
    """Compare the returns of different episodes."""
    mean, margin = float(np.mean(theirs)), math.hypot(estimate_margin(ours), estimate_margin(theirs))
    return Comparison.from_margin(name, mean, len(theirs), float(np.mean(ours)) - mean, margin)


def average_return(episodes: Sequence[PlayedEpisode]) -> float:
    """Average the returns of episodes."""
    return float(np.mean([episode.total for episode in episodes]))
