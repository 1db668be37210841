"""What the fair test costs on the published simulators, and what it has compared, in a time budget with `base`.

    make published
    .venv-published/bin/python -m benchmarks.learning.published.protocol [--seconds 120] [--only NAME ...]

The cost is the wall time of the control experiment and of the verdict. It includes the opening of the second worker's
simulator, which training would otherwise pay. `--tasks module:NAME` takes a dictionary of other `Simulator`s.
"""

from __future__ import annotations

import argparse
import multiprocessing
import pkgutil
import tempfile
import time
from concurrent.futures import ProcessPoolExecutor

import slipstream as ss
from benchmarks.common.figures import about
from slipstream.config.machine import count_usable_cores

SIMULATORS = "benchmarks.learning.published.simulators:SIMULATORS"


def measure_protocol(tasks: str, name: str, seconds: float, seed: int) -> str:
    """Train within a time budget, and return the row of the simulator."""
    simulator = pkgutil.resolve_name(tasks)[name]
    with tempfile.TemporaryDirectory() as place:
        begun = time.perf_counter()
        run = ss.train(
            simulator.make, base=simulator.controller, time_budget=seconds, seed=seed, run=f"{place}/run", show="none"
        )
        took = time.perf_counter() - begun
    verdict = run.verdict
    control = run.summary["work_seconds"].get("control", 0.0) / count_usable_cores()
    test = took - run.seconds
    scenarios = verdict.played if verdict.fresh else 0
    cells = [name, f"{control:.1f}", f"{test:.1f}", f"{(control + test) / seconds:.0%}", f"{took:.0f}", str(scenarios)]
    return f"| {' | '.join(cells)} | {' '.join(str(verdict).split())} |"


def main() -> None:
    """Measure and print."""
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("--tasks", default=SIMULATORS, metavar="module:NAME")
    parser.add_argument("--only", nargs="+", metavar="NAME")
    parser.add_argument("--seconds", type=int, default=120)
    parser.add_argument("--seed", type=int, default=0)
    arguments = parser.parse_args()
    print(about()["machine"])
    print(f"\n| simulator | control, s | verdict, s | cost | call, s | scenarios | verdict |\n{'| --- ' * 7}|")
    for name in arguments.only or pkgutil.resolve_name(arguments.tasks):
        # These packages change global state.
        with ProcessPoolExecutor(1, multiprocessing.get_context("spawn")) as process:
            row = process.submit(measure_protocol, arguments.tasks, name, arguments.seconds, arguments.seed)
            print(row.result(), flush=True)


if __name__ == "__main__":
    main()
