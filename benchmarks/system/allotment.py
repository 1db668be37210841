"""The allotment of time beside another checkout: the cost of planning, the effect of load, and wins in a budget.

    python -m benchmarks.system.allotment OTHER [--parts planning load]
    .venv-published/bin/python -m benchmarks.system.allotment OTHER --parts plants [--seeds 0 1] [--seconds 120]

OTHER is a checkout with compiled kernels. `load` trains each seed without a limit of time, on an idle machine and then
beside four busy processes for each core. `plants` needs `make published`.
"""

from __future__ import annotations

import argparse
import json
import os
import runpy
import subprocess
import sys
import tempfile
import time
from collections.abc import Iterator
from contextlib import contextmanager
from functools import partial
from pathlib import Path
from typing import Any

from benchmarks.common.figures import about, median_and_range
from benchmarks.common.kept_runs import THIS_CHECKOUT

PLANTS = ("boiler_drum", "four_tank", "hvac")
BUSY_PROCESSES = 4  # for each core
REPEATS = 5


def load_tank() -> tuple[Any, Any]:
    """Return the tutorial's environment and its controller."""
    tutorial = runpy.run_path(str(THIS_CHECKOUT / "examples/tutorial/tank.py"))
    return tutorial["Tank"], tutorial["PI"]


def measure_planning() -> dict[str, list[float]]:
    """Return the CPU seconds of planning 600 steps. In threads they are all of this process."""
    from slipstream.examination.planning import make_request, plan_run

    tank, controller = load_tank()
    seconds: dict[str, list[float]] = {"without": [], "with": []}
    for _ in range(1 + REPEATS):
        for name, options in (("without", {}), ("with", {"base": controller})):
            begun = time.process_time()
            plan_run(*make_request(tank, None, {"total_steps": 600, "backend": "thread", **options}))
            seconds[name].append(time.process_time() - begun)
    return {name: own[1:] for name, own in seconds.items()}  # the first has the imports


def measure_verdicts(seeds: list[int]) -> list[Any]:
    """Return the counts and the outcome of a deterministic run of each seed."""
    import slipstream as ss

    tank, controller = load_tank()
    found = []
    for seed in seeds:
        with tempfile.TemporaryDirectory() as place:
            options: dict[str, Any] = {"algorithm": "ppo", "workers": 1, "total_steps": 4_000, "seed": seed}
            run = ss.train(tank, base=controller, run=f"{place}/run", show="none", **options)
            verdict = run.verdict
            assert verdict is not None
            stresses = [each.outcome for each in verdict.stresses]
            found.append([run.steps, ss.load(run).run.residual.noise, verdict.played, verdict.outcome, stresses])
    return found


def measure_plant(name: str, seed: int, seconds: float) -> dict[str, Any]:
    """Return the outcome of a time budget with the plant's PID as `base`, and the seconds of the call."""
    import slipstream as ss
    from benchmarks.learning.published.plants import PID, Plant, get_spec

    get_spec(name)  # a user's script has imported its packages before it trains
    with tempfile.TemporaryDirectory() as place:
        options: dict[str, Any] = {"time_budget": seconds, "seed": seed, "run": f"{place}/run", "show": "none"}
        begun = time.perf_counter()
        verdict = ss.train(partial(Plant, name), base=partial(PID, name), **options).verdict
        assert verdict is not None
        return {"outcome": verdict.outcome, "played": verdict.played, "seconds": time.perf_counter() - begun}


def call_in(checkout: Path, function: Any, *arguments: object) -> Any:
    """Call a function of this module in a new interpreter, with the source of a checkout."""
    code = f"import json, benchmarks.system.allotment as a; print(json.dumps(a.{function.__name__}(*{arguments!r})))"
    path = os.pathsep.join([str(checkout.resolve() / "src"), str(THIS_CHECKOUT)])
    done = subprocess.run(
        [sys.executable, "-c", code], env=os.environ | {"PYTHONPATH": path}, capture_output=True, text=True, check=False
    )
    if done.returncode:
        sys.exit(done.stderr)
    return json.loads(done.stdout.splitlines()[-1])


@contextmanager
def fill_machine() -> Iterator[None]:
    """Keep all cores busy."""
    count = BUSY_PROCESSES * (os.cpu_count() or 1)
    processes = [subprocess.Popen([sys.executable, "-c", "while True: pass"]) for _ in range(count)]
    try:
        yield
    finally:
        for process in processes:
            process.kill()
            process.wait()


def print_planning(checkouts: dict[str, Path]) -> None:
    """Print the CPU seconds of planning."""
    print("\n| planning 600 steps, CPU seconds | without `base` | with it |\n| --- | --- | --- |")
    for title, checkout in checkouts.items():
        cells = [median_and_range(own, ".2f") for own in call_in(checkout, measure_planning).values()]
        print(f"| {title} | {' | '.join(cells)} |", flush=True)


def print_load(checkouts: dict[str, Path], seeds: list[int]) -> None:
    """Print how many seeds have the same counts and outcome on a busy machine."""
    print("\n| no limit of time | equal seeds | episodes, idle | episodes, busy |\n| --- | --- | --- | --- |")
    for title, checkout in checkouts.items():
        idle = call_in(checkout, measure_verdicts, seeds)
        with fill_machine():
            busy = call_in(checkout, measure_verdicts, seeds)
        equal = sum(first == second for first, second in zip(idle, busy, strict=True))
        cells = [" · ".join(str(each[2]) for each in runs) for runs in (idle, busy)]
        print(f"| {title} | {equal} of {len(seeds)} | {' | '.join(cells)} |", flush=True)


def print_plants(checkouts: dict[str, Path], seeds: list[int], seconds: float) -> None:
    """Print the outcome, the episodes of the test and the seconds of each run. The checkouts take turns."""
    print(f"\n| plant | seed | {' | '.join(checkouts)} |\n| --- | --- | --- | --- |")
    for seed in seeds:
        for name in PLANTS:
            runs = [call_in(checkout, measure_plant, name, seed, seconds) for checkout in checkouts.values()]
            cells = [f"{run['outcome']}, {run['played']} episodes, {run['seconds']:.0f} s" for run in runs]
            print(f"| {name} | {seed} | {' | '.join(cells)} |", flush=True)


def main() -> None:
    """Measure and print."""
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("other", type=Path)
    parser.add_argument("--parts", nargs="+", choices=["planning", "load", "plants"], default=["planning", "load"])
    parser.add_argument("--seeds", type=int, nargs="+", help="default: ten for load, and five for plants")
    parser.add_argument("--seconds", type=float, default=120)
    arguments = parser.parse_args()
    checkouts = {"this checkout": THIS_CHECKOUT, "the other": arguments.other}
    print(about()["machine"])
    if "planning" in arguments.parts:
        print_planning(checkouts)
    if "load" in arguments.parts:
        print_load(checkouts, arguments.seeds or list(range(10)))
    if "plants" in arguments.parts:
        print_plants(checkouts, arguments.seeds or list(range(5)), arguments.seconds)


if __name__ == "__main__":
    main()
