"""How often the intervals of an evaluation hold, where the true return is known.

    python -m benchmarks.learning.coverage [--evaluations 200]

Returns are normal with deviation 1, except for catastrophes, which lose 100. Training has played 2,000 such episodes.
The rule has no catastrophes and the policy's true mean, so "better" is always false. The rows compute a verdict's
statistics from sampled returns; `learning.fair_test.matrix` plays environments.
"""

from __future__ import annotations

import argparse
from typing import NamedTuple

import numpy as np

from slipstream.verdict.staging import Staging
from slipstream.verdict.statistics.claims import Checks, Evidence, decide_comparison
from slipstream.verdict.statistics.estimate import estimate_returns
from slipstream.verdict.statistics.intervals import estimate_margin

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


def main() -> None:
    """Measure and print."""
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("--evaluations", type=int, default=200)
    count = parser.parse_args().evaluations
    print("| returns | episodes | coverage | that of Student's interval | false \"better\" | width / Student's |")
    print("| --- " * 6 + "|")
    for rate in (0, 0.01, 0.05, 0.1):
        for episodes in (8, 112, 1_000):
            title = f"{100 * rate:g} % catastrophes" if rate else "normal"
            figures = measure_catastrophes(rate, episodes, count)
            percentages = " | ".join(f"{100 * fraction:.1f} %" for fraction in figures[:3])
            print(f"| {title} | {episodes:,} | {percentages} | {figures.width:.2f} |")


if __name__ == "__main__":
    main()
