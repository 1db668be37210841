"""The sizes at which a perturbation is tried: ever larger ones until the policy loses, and then a bisection."""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from dataclasses import dataclass

import numpy as np

from slipstream.verdict.decision import HELD, StressResult
from slipstream.verdict.perturbations import Ranges, Stress, get_neutral_size, split_name

Results = Mapping[Stress, StressResult]
FACTORS = (1.1, 1.25, 1.5, 2.0, 3.0, 5.0)
OFFSETS = (0.005, 0.01, 0.02, 0.05, 0.1, 0.2)
DEVIATIONS = (0.01, 0.02, 0.05, 0.1, 0.2, 0.5)
RUNGS = 5  # up to an end of the user's
BISECTIONS = 3


@dataclass(frozen=True)
class Ladder:
    """The sizes on one side of the unchanged plant, which has the size `neutral`.

    Where that size `is_assumed`, it is played first.
    """

    name: str
    neutral: float
    sizes: tuple[float, ...]
    is_assumed: bool = False

    def choose_next(self, results: Results) -> Stress | None:
        """Return the stress to play next, or None once the margin is known."""
        for size in (self.neutral, *self.sizes) if self.is_assumed else self.sizes:
            if Stress(self.name, size) not in results:
                return Stress(self.name, size)
            if results[Stress(self.name, size)].is_loss:
                break
        good, bad = self.find_edge(results)
        if bad is None or bad.stress.size == self.neutral:
            return None
        if all(isinstance(size, int) for size in self.sizes):
            middle: float = int((good + bad.stress.size) // 2)
        elif (
            sum(result.stress.size not in (self.neutral, *self.sizes) for result in self.list_results(results))
            < BISECTIONS
        ):
            middle = _round_size((good + bad.stress.size) / 2)
        else:
            return None
        return None if middle in (good, bad.stress.size) else Stress(self.name, middle)

    def list_results(self, results: Results) -> list[StressResult]:
        """List those on this side, from the unchanged plant outwards."""
        side = self.sizes[0] - self.neutral
        own = [each for stress, each in results.items() if stress.name == self.name]
        own = [each for each in own if (each.stress.size - self.neutral) * side >= 0]
        return sorted(own, key=lambda each: abs(each.stress.size - self.neutral))

    def find_edge(self, results: Results) -> tuple[float, StressResult | None]:
        """Return the size up to which all were survived, and the result that follows it."""
        good = self.neutral
        for result in self.list_results(results):
            if result.outcome not in (*HELD, "not tested"):
                return good, result
            good = result.stress.size
        return good, None


USUAL_LADDERS = (
    Ladder("delay", 0, (1, 2, 4, 8, 16, 32)),
    Ladder("lag", 0.0, (0.25, 0.5, 0.75, 0.9, 0.97)),
    Ladder("gain", 1.0, tuple(round(1 / factor, 3) for factor in FACTORS)),
    Ladder("gain", 1.0, FACTORS),
    Ladder("offset", 0.0, tuple(-size for size in OFFSETS)),
    Ladder("offset", 0.0, OFFSETS),
    Ladder("noise", 0.0, DEVIATIONS),
    Ladder("bias", 0.0, DEVIATIONS),
)


def make_ladders(name: str, neutral: float, ends: Sequence[float]) -> list[Ladder]:
    """Make even steps from the unchanged plant to each end of a range."""
    is_whole = all(isinstance(end, int) for end in ends)
    ladders = []
    for end in (min(*ends, neutral), max(*ends, neutral)):
        space = np.geomspace if split_name(name)[0] == "gain" else np.linspace
        steps = space(neutral, end, RUNGS + 1)[1:-1].tolist()
        sizes = [*(round(step) if is_whole else _round_size(step) for step in steps), end]
        if own := tuple(dict.fromkeys(size for size in sizes if size != neutral)):
            ladders.append(Ladder(name, neutral, own, is_assumed=get_neutral_size(name) is None))
    return ladders


def find_bounds(ladders: Sequence[Ladder]) -> Ranges:
    """Return the range that the ladders of each perturbation cover."""
    sizes: dict[str, list[float]] = {}
    for ladder in ladders:
        sizes.setdefault(ladder.name, []).extend([ladder.neutral, *ladder.sizes])
    return {name: (min(own), max(own)) for name, own in sizes.items()}


def _round_size(size: float) -> float:
    return float(f"{size:.4g}")
