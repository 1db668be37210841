"""What a time budget delivers on eight published simulators, beside their authors' controllers.

    make published
    .venv-published/bin/python -m benchmarks.learning.published.scores [--sides base scratch PPO SAC] [--seconds 120]

`base` has the controller as `base=`, and `scratch` has no option but the budget. PPO and SAC are Stable-Baselines3's.
A sign says that the 95 % interval of the paired difference to the controller excludes zero.
"""

from __future__ import annotations

import argparse
import math
import tempfile
import time
from typing import Any

import numpy as np
from scipy import stats

import slipstream as ss
from benchmarks.common.figures import about
from benchmarks.learning.published.scoring import measure_controller, play_simulator
from benchmarks.learning.published.simulators import SIMULATORS
from benchmarks.learning.time_budget import Measurements, add_budget_arguments

OWN_SIDES = ("base", "scratch")
PEERS = ("PPO", "SAC")
ROUNDING = 1e-6


def measure_budget(name: str, side: str, seed: int, seconds: float) -> dict[str, Any]:
    """Train within a time budget, and measure the returns of what is delivered."""
    simulator = SIMULATORS[name]
    options = {"base": simulator.controller} if side == "base" else {}
    with tempfile.TemporaryDirectory() as place:
        begun = time.perf_counter()
        run = ss.train(simulator.make, time_budget=seconds, seed=seed, run=f"{place}/run", show="none", **options)
        took = time.perf_counter() - begun
        policy = ss.load(run)

    def begin(env: Any, _: Any) -> Any:
        policy.reset()
        return lambda obs, info: policy.act(obs, info=info, env=env)

    trials = run.summary["attempts"]
    winner = next(trial["name"] for trial in trials if trial["number"] == run.summary["best_attempt"])
    return {
        "returns": play_simulator(name, begin),
        "seconds": took,
        "steps": run.steps,
        "delivered": "the controller" if run.verdict.delivers_base else winner,
        "work": run.summary["work_seconds"],
        "trials": {trial["name"]: [trial["steps"], trial["failure"] or trial["history"]] for trial in trials},
        "verdict": str(run.verdict),
    }


def format_returns(returns: list[float], controller: list[float]) -> str:
    """Give the mean, with the sign of a significant difference."""
    mean = float(np.mean(returns))
    if not math.isfinite(mean):
        return "" if math.isnan(mean) else "diverged"
    if np.ptp(returns) == np.ptp(controller) == 0:  # it has no interval
        return f"{mean:.4g} (one episode)"
    differences = np.subtract(returns, controller)
    margin = stats.t.ppf(0.975, len(returns) - 1) * stats.sem(differences) + ROUNDING * abs(mean)
    is_worse = differences.mean() < -margin or max(returns) < min(controller)
    return f"{mean:.4g}" + " (+)" * bool(differences.mean() > margin) + " (-)" * bool(is_worse)


def describe_work(run: dict[str, Any]) -> str:
    """Name what is delivered, and the fractions of core-seconds that are busy, and that are not training."""
    work = run["work"]
    useful = sum(work.get(kind, 0.0) for kind in ("steps", "updates", "validation")) / sum(work.values())
    overhead = 1 - sum(work.get(kind, 0.0) for kind in ("steps", "acting", "updates")) / sum(work.values())
    fractions = f"{useful:.0%} busy, {overhead:.0%} not training"
    return f"{run['delivered']}; {run['steps']:,} steps, {fractions}, {run['seconds']:.0f} s"


def measure_side(measurements: Measurements, name: str, side: str, seed: int, seconds: float) -> dict[str, Any]:
    """Measure in a process of its own, as these packages change global state."""
    if side in PEERS:
        from benchmarks.learning.published.peer import measure_peer

        return measurements.map(measure_peer, [name], side, seed, seconds)[0]
    return measurements.map(measure_budget, [name], side, seed, seconds)[0]


def main() -> None:
    """Measure and print."""
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("--sides", nargs="+", choices=OWN_SIDES + PEERS, default=OWN_SIDES + PEERS)
    parser.add_argument("--only", nargs="+", choices=list(SIMULATORS), default=list(SIMULATORS), metavar="NAME")
    add_budget_arguments(parser)
    arguments = parser.parse_args()
    measurements = Measurements(arguments.keep)
    print(about()["machine"])
    own = [side for side in arguments.sides if side in OWN_SIDES]
    head = ["simulator", "controller", *arguments.sides, *(f"{side}: delivered" for side in own)]
    print(f"\n| {' | '.join(head)} |\n{'| --- ' * len(head)}|")
    for name in arguments.only:
        controller = measurements.map(measure_controller, [name])[0]
        runs = {
            side: [measure_side(measurements, name, side, seed, arguments.seconds) for seed in arguments.seeds]
            for side in arguments.sides
        }
        cells = [" · ".join(format_returns(run["returns"], controller) for run in side) for side in runs.values()]
        cells += [" · ".join(map(describe_work, runs[side])) for side in own]
        print(f"| {name} | {np.mean(controller):.4g} | {' | '.join(cells)} |", flush=True)


if __name__ == "__main__":
    main()
