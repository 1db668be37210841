"""The policy that a search delivers, and the paired test by which another replaces it."""

from __future__ import annotations

import math
from dataclasses import dataclass

from slipstream.rollout import Array

# Standard errors by which a challenger must lead. Tests are many, and a wrong one is undone by the next, so a strict
# level would only keep old policies. One catastrophe of the incumbent, and nothing else, gives exactly 1.
MIN_LEAD = 0.9
INTERVAL_FRACTION = 0.07  # of the steps so far, between two tests
TEST_FRACTION = 0.15  # of the steps between two tests, for the next
MIN_SEEDS, MAX_SEEDS = 16, 2_000
MIN_GENERATIONS = 4  # between two tests


@dataclass
class Incumbent:
    """`number` counts the replacements."""

    weights: Array
    number: int = 0
    tested_at_step: int = 0
    generations: int = 0  # since the last test began

    def is_test_due(self, steps: int) -> bool:
        """Tell whether the search has had enough steps for a challenger."""
        return self.generations >= MIN_GENERATIONS and steps - self.tested_at_step >= INTERVAL_FRACTION * steps

    def count_seeds(self, steps: int, episode_steps: float, least: int) -> int:
        """Count the new seeds of a test that would begin now."""
        affordable = TEST_FRACTION * (steps - self.tested_at_step) / (2 * max(1.0, episode_steps))
        return int(min(MAX_SEEDS, max(least, affordable)))

    def begin_test(self, steps: int, episode_steps: float, least: int = MIN_SEEDS) -> int:
        """Return the number of new seeds for a test that begins now."""
        seeds = self.count_seeds(steps, episode_steps, least)
        self.tested_at_step = steps
        self.generations = 0
        return seeds

    def judge(self, challenger: Array, differences: Array, weights: Array, kept: int) -> bool:
        """Take the challenger if it leads; `differences` are by seed, and the last `kept` of them are of failures."""
        new = differences[: len(differences) - kept]
        error = float(new.std(ddof=1)) / math.sqrt(len(new))
        if weights @ differences <= MIN_LEAD * error:
            return False
        self.adopt(challenger)
        return True

    def adopt(self, challenger: Array) -> None:
        """Take the challenger."""
        self.weights = challenger
        self.number += 1
