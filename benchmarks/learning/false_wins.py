"""How often six tests of the same data give a win without a true gain, and how often the first finds a true one.

    python -m benchmarks.learning.false_wins [--runs 2000]

The records are drawn, and no environment plays. Scenarios differ by far more than the players do. Each test has a new
policy whose leads are independent of the earlier ones, which is the most that asking again can gain.
"""

from __future__ import annotations

import argparse
import math
from collections.abc import Iterable
from dataclasses import dataclass

import numpy as np

from slipstream.verdict.decide import decide
from slipstream.verdict.episode import PlayedEpisode
from slipstream.verdict.record import FINAL, Play, PlayerId, Role, TestRecord
from slipstream.verdict.staging import Staging
from slipstream.verdict.statistics.claims import Checks

TESTS = 6
GAIN = 4.0  # standard errors
CLEAR_GAIN = 8.0
HORIZON = 100
PID = PlayerId(Role.BASE, "the controller PID")


@dataclass(frozen=True)
class Kind:
    """A kind of list. The policy's lead has the deviation 1 between scenarios.

    Attributes:
        spread: the deviation of the controller's return between scenarios; `noise`: that within one.
        hard: the list in which one scenario costs both players 1,000.
        is_skewed: the lead is 1 minus an exponential variable, so small gains offset rare, large losses.
    """

    scenarios: int
    repeats: int = 1
    is_listed: bool = True
    is_seeded: bool = True
    spread: float = 10.0
    noise: float = 0.0
    hard: str = ""
    is_skewed: bool = False

    @property
    def standard_error(self) -> float:
        """That of the mean lead."""
        return math.sqrt((1 + 2 * self.noise**2 / self.repeats) / self.scenarios)


KINDS = {
    "no list, 30 episodes": Kind(30, is_listed=False),
    "no list, unseeded noise": Kind(30, is_listed=False, is_seeded=False, noise=0.5),
    "6 scenarios": Kind(6),
    "12 scenarios": Kind(12),
    "52 scenarios": Kind(52),
    "12, unseeded noise": Kind(12, is_seeded=False, noise=0.5),
    "6 with 5 seeds that are ignored": Kind(6, repeats=5),
    "6 with 5 seeds that add noise": Kind(6, repeats=5, noise=1.0),
    "12, a controller with a constant return": Kind(12, spread=0.0),
    "12, one hard for both": Kind(12, hard="test"),
    "12, a hard one in training": Kind(12, hard="train"),
}
LIMITS = {
    "3 scenarios": Kind(3),
    "3, skewed leads": Kind(3, is_skewed=True),
    "6, skewed leads": Kind(6, is_skewed=True),
    "6, skewed leads over a constant return": Kind(6, spread=0.0, is_skewed=True),
    "12, skewed leads": Kind(12, is_skewed=True),
    "24, skewed leads": Kind(24, is_skewed=True),
    "52, skewed leads": Kind(52, is_skewed=True),
}


def make_episodes(returns: Iterable[float], repeats: int = 0) -> list[PlayedEpisode]:
    """Make whole episodes. With `repeats` they are of a list that has each scenario so often."""
    episodes = []
    for index, total in enumerate(returns):
        episode = PlayedEpisode((index, 0), (index, 0), float(total), 10, index, checksum=index)
        if repeats:
            episode.scenario = f"entry {index}"
            episode.unit = index // repeats
        episodes.append(episode)
    return episodes


def draw_test(kind: Kind, levels: np.ndarray, gain: float, rng: np.random.Generator) -> TestRecord:
    """Draw the test of a new policy. `levels` are the controller's mean returns, and `gain` is in standard errors."""
    deviations = 1 - rng.exponential(size=len(levels)) if kind.is_skewed else rng.normal(size=len(levels))
    gain *= kind.standard_error
    of_training = {FINAL: [], PID: []}
    earlier = {FINAL: [], PID: []}
    if kind.hard == "train":
        seen = np.append(rng.normal(0, kind.spread, 25), -1_000)
        learned = seen + gain + rng.normal(size=len(seen))
        of_training = {FINAL: make_episodes(learned, 1), PID: make_episodes(seen, 1)}
        earlier[FINAL] = [(rng.choice(learned, 200) - rng.exponential(size=200)).tolist()]
    plays = {}
    for player, means in ((FINAL, levels + gain + deviations), (PID, levels)):
        episodes = make_episodes(rng.normal(np.repeat(means, kind.repeats), kind.noise), kind.is_listed * kind.repeats)
        plays[player] = Play(
            episodes, earlier_returns=earlier[player], training_episodes=of_training[player], steps=100
        )
    staging = Staging("seeded" if kind.is_seeded else "unseeded")
    checks = Checks(staging, HORIZON, listed=kind.is_listed * len(episodes))
    return TestRecord(plays, checks, weights=str(rng.random()), has_list=kind.is_listed)


def draw_levels(kind: Kind, rng: np.random.Generator) -> np.ndarray:
    """Draw the controller's mean return in each scenario."""
    levels = rng.normal(0, kind.spread, kind.scenarios)
    if kind.hard == "test":
        levels[0] -= 1_000
    return levels


def measure_wins(kind: Kind, gain: float, tests: int, runs: int) -> float:
    """Return the fraction of runs in which any of so many tests replaces the controller."""
    rng = np.random.default_rng(0)
    wins = 0
    for _ in range(runs):
        levels = draw_levels(kind, rng)
        decision = None
        for _ in range(tests):
            decision = decide(draw_test(kind, levels, gain, rng), decision)
            if decision.outcome.word == "won":
                wins += 1
                break
    return wins / runs


def main() -> None:
    """Measure and print."""
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("--runs", type=int, default=2_000)
    runs = parser.parse_args().runs
    print(f"| list | false wins in {TESTS} tests | wins with a gain of {GAIN:g} standard errors | of {CLEAR_GAIN:g} |")
    print("| --- | --- | --- | --- |")
    for name, kind in (KINDS | LIMITS).items():
        rates = [measure_wins(kind, 0.0, TESTS, runs)]
        rates += [measure_wins(kind, gain, 1, runs) for gain in (GAIN, CLEAR_GAIN)]
        print(f"| {name} |", *(f"{100 * rate:.1f} % |" for rate in rates), flush=True)


if __name__ == "__main__":
    main()
