"""One recurrent network of the user's in a maze of nine rooms: alone, and as the low level of a hierarchy.

Both sides have the algorithm's default options and the same `total_steps`, which counts the steps of both levels.

python -m benchmarks.learning.combinations.hierarchy
python -m benchmarks.learning.combinations.hierarchy --algorithms ppo --steps 200_000
"""

from __future__ import annotations

import argparse
import tempfile
from typing import Any

import slipstream as ss
from examples.tutorial.maze import Rooms, Walker

HIERARCHY = {"every": 5, "reach": 4}


def measure_success(algorithm: str, steps: int, seed: int, **options: Any) -> list[float]:
    """Train one run, and return the success rates of its deterministic and of its sampled actions."""
    with tempfile.TemporaryDirectory() as place:
        common: dict[str, Any] = {"workers": 1, "backend": "thread", "show": "none", "verdict": False}
        run = ss.train(
            Rooms,
            network=Walker,
            algorithm=algorithm,
            total_steps=steps,
            seed=seed,
            run=f"{place}/r",
            **common,
            **options,
        )
        tests = [ss.evaluate(run, episodes=100, deterministic=each) for each in (True, False)]
        return [test.success_rate or 0.0 for test in tests]


def main() -> None:
    """Print a row for each algorithm and side."""
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("--seeds", type=int, nargs="+", default=[0, 1, 2])
    parser.add_argument("--steps", type=int, default=100_000)
    parser.add_argument("--algorithms", nargs="+", default=["a3c"])
    arguments = parser.parse_args()
    print(f"Success in 100 episodes after {arguments.steps:,} steps, with deterministic / sampled actions\n")
    print("| algorithm | agent | " + " | ".join(f"seed {seed}" for seed in arguments.seeds) + " |")
    print("| --- | --- |" + " --- |" * len(arguments.seeds))
    for algorithm in arguments.algorithms:
        for name, options in (("flat", {}), ("hierarchy", {"hierarchy": HIERARCHY})):
            rates = [measure_success(algorithm, arguments.steps, seed, **options) for seed in arguments.seeds]
            cells = " | ".join(f"{greedy:.0%} / {sampled:.0%}" for greedy, sampled in rates)
            print(f"| {algorithm} | {name} | {cells} |", flush=True)


if __name__ == "__main__":
    main()
