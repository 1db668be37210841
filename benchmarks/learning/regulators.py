"""`--algo lqr` with no other option than its steps, on regulation problems.

    python -m benchmarks.learning.regulators [--seeds 0 1 2 3 4]

A demanding task has its score: 0 is the naive rule, and 1 the classical method. MuJoCo's pendulum has its return.
"""

from __future__ import annotations

import argparse
import statistics
import tempfile

import slipstream as ss
from benchmarks.common.figures import about
from benchmarks.learning.demanding import scoring

WORK = {
    "BallBeam": (20_000, 100_000),
    "Distillation": (20_000, 100_000),
    "Futures": (20_000, 100_000),
    "InvertedDoublePendulum-v5": (10_000,),
}


def measure_regulator(name: str, steps: int, seed: int) -> tuple[float, float]:
    """Return the score of one run, and its seconds of training."""
    with tempfile.TemporaryDirectory() as place:
        options = {"algorithm": "lqr", "total_steps": steps, "seed": seed, "verdict": False, "show": "none"}
        run = ss.train(scoring.TASKS.get(name, name), run=f"{place}/run", **options)
        if name not in scoring.TASKS:
            return ss.evaluate(run, 10).mean, run.seconds
        naive, reference = scoring.measure_rules(name)
        return (scoring.play_policy(name, ss.load(run)).mean() - naive) / (reference - naive), run.seconds


def main() -> None:
    """Measure and print."""
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("--seeds", type=int, nargs="+", default=[0, 1, 2, 3, 4])
    parser.add_argument("--only", nargs="+", choices=[*WORK, *scoring.TASKS], default=list(WORK), metavar="NAME")
    arguments = parser.parse_args()
    print(about()["machine"])
    print("\n| plant | steps | median | each seed | seconds |\n| --- | --- | --- | --- | --- |")
    for name in arguments.only:
        for steps in WORK.get(name, (100_000,)):
            scores, seconds = zip(*(measure_regulator(name, steps, seed) for seed in arguments.seeds), strict=True)
            form = ".2f" if name in scoring.TASKS else ",.0f"
            each = " · ".join(f"{score:{form}}" for score in scores)
            cells = name, f"{steps:,}", f"{statistics.median(scores):{form}}", each, f"{statistics.median(seconds):.0f}"
            print(f"| {' | '.join(cells)} |", flush=True)


if __name__ == "__main__":
    main()
