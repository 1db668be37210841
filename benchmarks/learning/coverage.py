"""How often the intervals of an evaluation hold, where the true return is known.

    python -m benchmarks.learning.coverage [--evaluations 200]

Returns are normal with deviation 1, except for catastrophes, which lose 100. Training has played 2,000 such episodes.
The rule has no catastrophes and the policy's true mean, so "better" is always false. These rows compute a verdict's
statistics from sampled returns; the rows with repeated episodes call `ss.evaluate` on environments.
"""

from __future__ import annotations

import argparse
import contextlib
import io
from functools import partial
from typing import Any, NamedTuple

import gymnasium as gym
import numpy as np

import slipstream as ss
from slipstream.evaluation.estimate import estimate_returns
from slipstream.evaluation.protocol.claims import Checks, Evidence, decide_comparison
from slipstream.evaluation.protocol.staging import Staging
from slipstream.watch.intervals import estimate_margin

LOSS = 100.0
TRAINING_EPISODES = 2_000


class Figures(NamedTuple):
    """Fractions of the evaluations, and the median width relative to Student's interval."""

    covered: float
    covered_by_student: float
    called_better: float
    width: float


def measure_catastrophes(rate: float, episodes: int, evaluations: int) -> Figures:
    """Evaluate a policy that has catastrophes at this rate."""
    rng = np.random.default_rng([round(1000 * rate), episodes])
    truth = -LOSS * rate
    rows = []
    for _ in range(evaluations):
        training, fresh = (rng.normal(size=n) - LOSS * (rng.random(n) < rate) for n in (TRAINING_EPISODES, episodes))
        policy = estimate_returns(fresh.tolist(), [training.tolist()])
        rule = estimate_returns((truth + rng.normal(size=episodes)).tolist())
        margin = estimate_margin(fresh.tolist())
        rows.append(
            [
                policy.interval.low <= truth <= policy.interval.high,
                abs(fresh.mean() - truth) <= margin,
                decide_comparison(Evidence(policy, rule, "the rule", Checks(Staging("unseeded")))).outcome == "better",
                (policy.interval.high - policy.interval.low) / (2 * margin),
            ]
        )
    return Figures(*np.mean(rows, 0)[:3], np.median(rows, 0)[3])


class Market(gym.Env):
    """Bet on changes that are pure noise, so that every policy's true return is 0. It ignores the seed of `reset`.

    With `days` it cycles through that many series; without, it samples them from a generator of its own.
    """

    observation_space = gym.spaces.Box(-np.inf, np.inf, (1,), np.float32)
    action_space = gym.spaces.Discrete(2)

    def __init__(self, seed: int, days: int = 0) -> None:
        self.rng = np.random.default_rng(seed)
        self.days = self.rng.normal(size=(days, 6))
        self.day = -1

    def reset(self, *, seed: int | None = None, options: Any = None) -> Any:
        self.day += 1
        self.changes = self.days[self.day % len(self.days)] if len(self.days) else self.rng.normal(size=6)
        self.time = 0
        return np.float32(self.changes[:1]), {}

    def step(self, action: int) -> Any:
        self.time += 1
        change = self.changes[self.time]
        return np.float32([change]), (2.0 * action - 1) * change, False, self.time == 5, {}


def measure_repeats(days: int, evaluations: int) -> Figures:
    """Evaluate a trend follower against a constant bet, in 16 copies that repeat each other."""
    rows = []
    for seed in range(evaluations):
        env = partial(Market, seed, days)
        with contextlib.redirect_stderr(io.StringIO()):
            result = ss.evaluate(lambda obs: int(obs[0] > 0), 112, env=env, against=lambda obs: 0, copies=16)
        rows.append(
            [
                result.low is None or result.low <= 0 <= result.high,
                abs(np.mean(result.returns)) <= estimate_margin(result.returns),
                result.against.outcome == "better",
            ]
        )
    return Figures(*np.mean(rows, 0), np.nan)


def main() -> None:
    """Measure and print."""
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("--evaluations", type=int, default=200)
    count = parser.parse_args().evaluations
    print("| returns | episodes | coverage | that of Student's interval | false \"better\" | width / Student's |")
    print("| --- " * 6 + "|")

    def print_row(title: str, episodes: int, figures: Figures) -> None:
        width = "" if np.isnan(figures.width) else f"{figures.width:.2f}"
        print(f"| {title} | {episodes:,} | {' | '.join(f'{100 * x:.1f} %' for x in figures[:3])} | {width} |")

    for rate in (0, 0.01, 0.05, 0.1):
        for episodes in (8, 112, 1_000):
            title = f"{100 * rate:g} % catastrophes" if rate else "normal"
            print_row(title, episodes, measure_catastrophes(rate, episodes, count))
    for title, days in {"a generator of its own": 0, "a cycle of 5 days": 5, "one series, with no interval": 1}.items():
        print_row(title, 112, measure_repeats(days, count))


if __name__ == "__main__":
    main()
