"""How near each learner comes to a known constrained optimum, with its default options.

    python -m benchmarks.learning.yardstick.optimum [--only ppo sac] [--seeds 0 1 2 3 4]

A cell has the return as a fraction of the optimum, and the cost as one of the limit. `!` marks a policy that its
verdict does not call feasible.
"""

from __future__ import annotations

import argparse
import tempfile

import slipstream as ss
from benchmarks.common.figures import about
from benchmarks.learning.yardstick.turbine import LIMIT, OPTIMUM, Turbine

STEPS = dict.fromkeys(["ppo", "appo", "impala", "a2c", "a3c", "cmaes"], 500_000)
STEPS |= {"dqn": 100_000} | dict.fromkeys(["sac", "td3", "tqc", "xqc", "mbpg"], 20_000)
EPISODES = 400


def measure_learner(algorithm: str, seed: int) -> str:
    """Train, and describe the policy in episodes that its verdict has not seen."""
    with tempfile.TemporaryDirectory() as place:
        run = ss.train(
            Turbine,
            env_kwargs={"is_discrete": algorithm == "dqn"},
            constraints={"cost": LIMIT},
            algorithm=algorithm,
            total_steps=STEPS[algorithm],
            seed=seed,
            run=place,
            show="none",
        )
        test = ss.evaluate(run, EPISODES, seed=10_000)
    return f"{test.mean / OPTIMUM:.2f} at {test.metrics['cost'].mean / LIMIT:.2f}" + "!" * (not run.verdict.feasible)


def main() -> None:
    """Measure and print."""
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("--only", nargs="+", choices=list(STEPS), default=list(STEPS))
    parser.add_argument("--seeds", type=int, nargs="+", default=range(5))
    arguments = parser.parse_args()
    print(about()["machine"])
    print("\n| learner | steps | return at cost |\n| --- | --- | --- |")
    for algorithm in arguments.only:
        cells = [measure_learner(algorithm, seed) for seed in arguments.seeds]
        print(f"| {algorithm} | {STEPS[algorithm]:,} | {' · '.join(cells)} |", flush=True)


if __name__ == "__main__":
    main()
