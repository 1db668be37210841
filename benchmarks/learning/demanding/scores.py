"""What a time budget learns on the demanding tasks, beside Stable-Baselines3 at equal time.

    python -m benchmarks.learning.demanding.scores [--sets development test] [--seconds 120] [--seeds 0 1 2]

A score of 0 is the naive rule, and 1 the classical method. Nothing may be tuned on the set `test`. A time budget has
the machine to itself. Stable-Baselines3 uses one core, so two of its runs share the machine.
"""

from __future__ import annotations

import argparse
import math
import time
from functools import partial
from pathlib import Path
from typing import Any

import numpy as np

from benchmarks.common.figures import about, median_and_range
from benchmarks.learning.demanding import scoring
from benchmarks.learning.time_budget import Measurements, spend_budget

SETS = {"development": scoring.DEVELOPMENT, "test": scoring.TEST}


def measure_budget(name: str, seed: int, seconds: float) -> dict[str, Any]:
    """Measure the return after a time budget with no other option."""
    return spend_budget(scoring.TASKS[name], seed, seconds, lambda policy: scoring.play_policy(name, policy).mean())


def measure_correction(name: str, seed: int, seconds: float) -> dict[str, Any]:
    """Measure the same with the naive rule as `base`."""
    base = partial(scoring.NaiveRule, name)
    return spend_budget(
        scoring.TASKS[name], seed, seconds, lambda policy: scoring.play_policy(name, policy).mean(), base=base
    )


def measure_peer(name: str, seed: int, seconds: float) -> dict[str, Any]:
    """Measure the return of Stable-Baselines3. Imports, construction and evaluation are not timed."""
    import torch

    from benchmarks.learning.suite.peer import build_model

    torch.set_num_threads(1)  # faster than two with small networks
    model, act = build_model(scoring.TASKS[name], seed)
    deadline = time.perf_counter() + seconds
    while time.perf_counter() < deadline:
        model.learn(100, reset_num_timesteps=not model.num_timesteps)  # PPO finishes its rollout
    return {"value": scoring.play_task(name, act).mean(), "steps": model.num_timesteps}


def format_score(score: float) -> str:
    """Give two decimals, or none where the policy is far below the rule."""
    if math.isnan(score):
        return "failed"
    return f"{score:.2f}" if abs(score) < 100 else f"{score:,.0f}"


def print_table(
    names: list[str], seeds: list[int], seconds: float, measurements: Measurements, peer: bool, base: bool = False
) -> list[np.ndarray]:
    """Print each seed's score, the median over the tasks, and the number of tasks above the naive rule.

    Returns each side's median score of each task.
    """
    naive, reference = np.array(measurements.map(scoring.measure_rules, names, jobs=2)).T
    measure = measure_correction if base else measure_budget
    runs = {"Slipstream": [measurements.map(measure, names, seed, seconds) for seed in seeds]}
    if peer:
        runs["SB3"] = [measurements.map(measure_peer, names, seed, seconds, jobs=2) for seed in seeds]
    sides = []
    for side in runs.values():
        returns = np.array([[run["value"] for run in of_seed] for of_seed in side])
        sides.append(((returns - naive) / (reference - naive)).T)
    print(
        f"\n| task | naive rule | classical method | {' | '.join(f'{side}, {seconds:g} s' for side in runs)} | winner |"
    )
    print("| --- " * (4 + len(sides)) + "|")
    for row, name in enumerate(names):
        cells = " | ".join(" · ".join(map(format_score, side[row])) for side in sides)
        winners = " · ".join(of_seed[row]["winner"] for of_seed in runs["Slipstream"])
        print(f"| {name} | {naive[row]:,.5g} | {reference[row]:,.5g} | {cells} | {winners} |")
    medians = [np.median(np.nan_to_num(side, nan=-np.inf), axis=1) for side in sides]
    print(f"| median | | | {' | '.join(format_score(np.median(side)) for side in medians)} | |")
    print(f"| tasks above the naive rule | | | {' | '.join(str((side > 0).sum()) for side in medians)} | |")
    ours = [run for of_seed in runs["Slipstream"] for run in of_seed if "busy" in run]
    busy = median_and_range([run["busy"] for run in ours], ".0%")
    longest = max(run["seconds"] for run in ours)
    print(f"\nbefore the verdict, {busy} of the core-seconds train or validate; the longest call took {longest:.0f} s")
    return medians


def main() -> None:
    """Measure and print."""
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("--sets", nargs="+", choices=list(SETS), default=list(SETS))
    parser.add_argument("--seconds", type=int, default=120)
    parser.add_argument("--seeds", type=int, nargs="+", default=[0, 1, 2])
    parser.add_argument("--only", nargs="+", choices=list(scoring.TASKS), default=list(scoring.TASKS), metavar="NAME")
    parser.add_argument("--keep", type=Path, metavar="FILE", help="JSON of measurements that are not to be repeated")
    parser.add_argument("--no-peer", action="store_true", help="leave out Stable-Baselines3")
    parser.add_argument("--base", action="store_true", help="give Slipstream the naive rule as its base")
    arguments = parser.parse_args()
    print(about()["machine"])
    measurements = Measurements(arguments.keep)
    for tasks in arguments.sets:
        if names := [name for name in SETS[tasks] if name in arguments.only]:
            print_table(names, arguments.seeds, arguments.seconds, measurements, not arguments.no_peer, arguments.base)


if __name__ == "__main__":
    main()
