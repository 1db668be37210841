"""Steps a second with one metric and one constraint, as a fraction of those without.

    python -m benchmarks.learning.yardstick.speed [--turns 5]

The turbine's step takes about a microsecond, which is the worst case. The other one computes for 100 more.
"""

from __future__ import annotations

import argparse
import tempfile
import time
from typing import Any

import slipstream as ss
from benchmarks.common.figures import about, median_and_range
from benchmarks.learning.yardstick.turbine import LIMIT, Turbine

YARDSTICK = {"metrics": {"peak": "max(cost)"}, "constraints": {"cost": LIMIT}}


class SlowTurbine(Turbine):
    """Its step takes 0.1 ms."""

    def step(self, action: Any) -> Any:
        end = time.perf_counter() + 1e-4
        while time.perf_counter() < end:
            pass
        return super().step(action)


WORK = [(Turbine, "ppo", 200_000), (SlowTurbine, "ppo", 30_000), (Turbine, "sac", 3_000)]


def measure_speed(env: type, algorithm: str, steps: int, **options: Any) -> float:
    """Return the steps a second of a run."""
    with tempfile.TemporaryDirectory() as place:
        run = ss.train(env, algorithm=algorithm, total_steps=steps, run=place, show="none", verdict=False, **options)
    return float(run.summary["steps_per_second"])


def main() -> None:
    """Measure and print."""
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("--turns", type=int, default=5)
    turns = parser.parse_args().turns
    print(about()["machine"])
    print("\n| work | steps/s without | fraction with |\n| --- | --- | --- |")
    for work in WORK:
        pairs = [(measure_speed(*work), measure_speed(*work, **YARDSTICK)) for _ in range(turns)]
        plain = median_and_range([without for without, _ in pairs], ",.0f")
        fraction = median_and_range([measured / without for without, measured in pairs], ".2f")
        print(f"| {work[1]} on {work[0].__name__} | {plain} | {fraction} |", flush=True)


if __name__ == "__main__":
    main()
