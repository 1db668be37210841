"""The verdicts of three published simulators, in the figures and on the scenarios of their own fields.

make published
.venv-published/bin/python -m benchmarks.learning.yardstick.fields [--only Trading] [--seeds 0 1 2]
"""

from __future__ import annotations

import argparse
import tempfile

import slipstream as ss
from benchmarks.common.figures import about
from benchmarks.learning.time_budget import Measurements
from benchmarks.learning.yardstick import buildings, glucose, trading

FIELDS = {"Buildings": (buildings.OPTIONS, 300), "Glucose": (glucose.OPTIONS, 300), "Trading": (trading.OPTIONS, 120)}


def describe_run(name: str, seed: int) -> str:
    """Train, and return the verdict with its rows, or with an independent measurement."""
    import pandas as pd

    options, seconds = FIELDS[name]
    with tempfile.TemporaryDirectory() as place:
        run = ss.train(**options, time_budget=seconds, seed=seed, run=place, show="none")
        if name == "Trading":
            return f"{run.verdict}\nAn independent loop measures {trading.measure_test_return(ss.load(run)):.3f}."
    return f"{run.verdict}\n{pd.DataFrame(run.verdict.scenarios).round(3).to_string()}"


def main() -> None:
    """Measure and print."""
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("--only", nargs="+", choices=list(FIELDS), default=list(FIELDS))
    parser.add_argument("--seeds", type=int, nargs="+", default=[0])
    arguments = parser.parse_args()
    print(about()["machine"])
    for name in arguments.only:
        for seed in arguments.seeds:
            print(f"\n{name}, seed {seed}\n{Measurements().map(describe_run, [name], seed)[0]}", flush=True)


if __name__ == "__main__":
    main()
