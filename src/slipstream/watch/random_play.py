"""The warning of a run whose return is still that of random play after half of its budget."""

from __future__ import annotations

import math
import statistics
from collections.abc import Callable, Sequence

from slipstream.config.run import Run
from slipstream.errors import quote_shell_word

MIN_EPISODES = 5  # on each side of the comparison, at least
MIN_STEPS = 5_000  # below which a run is not expected to have learned


class StillRandom:
    """Compares the newest episodes, once, with those of random play before training."""

    def __init__(self, run: Run, random_returns: Sequence[float], list_causes: Callable[[bool], list[str]]) -> None:
        """`list_causes` is told whether nearly all returns are equal."""
        self.run = run
        self.random = list(random_returns)
        self.list_causes = list_causes
        self.over = run.total_steps < MIN_STEPS

    def poll(self, steps: int, returns: Sequence[float], episodes: int) -> str | None:
        """The warning, if it is due; `returns` are those of the newest of the run's `episodes`."""
        if self.over:
            return None
        budget = self.run.total_steps
        if steps < budget / 2 or episodes < 4 * MIN_EPISODES:
            return None
        self.over = True
        now = list(returns)[-min(episodes // 2, len(returns)) :]
        if min(len(now), len(self.random)) < MIN_EPISODES:
            return None
        error = math.sqrt(sum(statistics.variance(side) / len(side) for side in (now, self.random)))
        mean, random = statistics.fmean(now), statistics.fmean(self.random)
        if mean > random + error:
            return None
        everything = [*now, *self.random]
        is_sparse = everything.count(statistics.mode(everything)) > 0.9 * len(everything)
        return (
            f"after {steps:,} of {budget:,} steps the mean return is {mean:.4g}, and that of random play {random:.4g}. "
            f"Likely causes: {'; '.join(self.list_causes(is_sparse))}. `slipstream check "
            f"{quote_shell_word(self.run.env)}` examines "
            "the environment"
        )
