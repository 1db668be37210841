"""How often a policy whose mean cost is 1 % above its limit is called feasible, in 200 simulated verdicts.

    python -m benchmarks.learning.yardstick.coverage

Each verdict knows 400 episodes of training, as that of a run does.
"""

from __future__ import annotations

import numpy as np

from slipstream.config.metrics import read_yardstick
from slipstream.config.run import Run
from slipstream.verdict.episode import PlayedEpisode
from slipstream.verdict.statistics.claims import Checks
from slipstream.verdict.statistics.estimate import estimate_player
from slipstream.verdict.statistics.feasibility import MetricJudge
from slipstream.watch.episode_metrics import EpisodeMetrics, summarize_extremes

VERDICTS, TRAINING_EPISODES = 200, 400
SIZES = (5, 10, 30, 100)
COSTS = {  # each with the mean 1
    "normal": lambda rng, size: rng.normal(1, 0.3, size),
    "exponential": lambda rng, size: rng.exponential(1, size),
    "lognormal": lambda rng, size: rng.lognormal(-0.5, 1, size),
    "in one episode of 5": lambda rng, size: rng.binomial(1, 0.2, size) * rng.exponential(5, size),
    "in one episode of 50": lambda rng, size: 50.0 * rng.binomial(1, 0.02, size),
}


def measure_false_claims(cost: str, episodes: int) -> float:
    """Return the fraction of verdicts that call the policy feasible."""
    rng = np.random.default_rng(0)
    run = Run("simulated", constraints={"cost": 1 / 1.01})
    claims = 0
    for _ in range(VERDICTS):
        training = EpisodeMetrics(run)
        training.recent["cost"].extend(COSTS[cost](rng, TRAINING_EPISODES))
        played = [
            PlayedEpisode((index, 0), (index, 0), rng.random(), checksum=index, metrics={"cost": value})
            for index, value in enumerate(COSTS[cost](rng, episodes).tolist())
        ]
        judge = MetricJudge(read_yardstick(run), Checks(), ["cost"], summarize_extremes(training))
        claims += judge.summarize(estimate_player(played))["cost"].feasible is True
    return claims / VERDICTS


def main() -> None:
    """Measure and print."""
    print(f"| cost | {' | '.join(f'{size} episodes' for size in SIZES)} |\n{'| --- ' * (1 + len(SIZES))}|")
    for cost in COSTS:
        print(f"| {cost} | {' | '.join(f'{100 * measure_false_claims(cost, size):.1f} %' for size in SIZES)} |")


if __name__ == "__main__":
    main()
