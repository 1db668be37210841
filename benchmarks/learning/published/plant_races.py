"""What a time budget with `base` delivers on ten plants of TargetGym, where 0 is the author's PID and 1 the MPC.

    make published
    .venv-published/bin/python -m benchmarks.learning.published.plant_races [--seeds 0 1 2] [--seconds 120]

Each policy plays the ten episodes of the author's own test.
"""

from __future__ import annotations

import argparse
import tempfile
from functools import partial
from pathlib import Path
from statistics import median
from typing import Any

import slipstream as ss
from benchmarks.common.figures import about
from benchmarks.learning.published.plants import DEVELOPMENT, PID, Plant, measure_gain
from benchmarks.learning.time_budget import Measurements


def measure_race(name: str, seed: int, seconds: float) -> dict[str, Any]:
    """Train with the default options, and measure what is delivered."""
    with tempfile.TemporaryDirectory() as place:
        options = {"time_budget": seconds, "seed": seed, "run": f"{place}/run", "show": "none"}
        run = ss.train(Plant, env_kwargs={"name": name}, base=partial(PID, name), **options)
        gain = measure_gain(name, ss.load(run))
    trials = run.summary["attempts"]
    winner = next(trial["name"] for trial in trials if trial["number"] == run.summary["best_attempt"])
    return {
        "gain": gain,
        "delivered": "the controller" if run.verdict.delivers_base else winner,
        "work": run.summary["work_seconds"],
        "trials": {trial["name"]: [trial["steps"], trial["failure"] or trial["history"]] for trial in trials},
    }


def main() -> None:
    """Measure and print."""
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("--only", nargs="+", choices=DEVELOPMENT, default=DEVELOPMENT, metavar="NAME")
    parser.add_argument("--seconds", type=int, default=120)
    parser.add_argument("--seeds", type=int, nargs="+", default=[0, 1, 2])
    parser.add_argument("--keep", type=Path, metavar="FILE", help="JSON of measurements that are not to be repeated")
    arguments = parser.parse_args()
    measurements = Measurements(arguments.keep)
    print(about()["machine"])
    print("\n| plant | gain | delivered |\n| --- | --- | --- |")
    medians = []
    for name in arguments.only:
        runs = [measurements.map(measure_race, [name], seed, arguments.seconds)[0] for seed in arguments.seeds]
        medians.append(median(run["gain"] for run in runs))
        gains = " · ".join(f"{run['gain']:.2f}" for run in runs)
        print(f"| {name} | {gains} | {' · '.join(run['delivered'] for run in runs)} |", flush=True)
    print(f"\nmedian {median(medians):.2f}; lowest {min(medians):.2f}")


if __name__ == "__main__":
    main()
