"""The regret of the race's scheduler on recorded curves, beside synchronous successive halving.

    python -m benchmarks.race.regret [--seeds 4] [--ablate] [--tune 60]

A regret of 0 is the best candidate with the whole budget, and 1 the median candidate or less. `--ablate` turns off one
rule at a time. `--tune` draws strategies, and scores each task with the strategy that is best on all other tasks.
The curves know nothing of shared steps, refinements, wider networks, other seeds, or schedules of another length.
"""

from __future__ import annotations

import argparse
import math
import random
import time
from functools import partial
from itertools import cycle, islice, product

import numpy as np

from benchmarks.common.figures import about
from benchmarks.race.halving import SynchronousHalving
from benchmarks.race.recordings import MakeScheduler, list_tasks, load_recording
from slipstream.training.race.scheduling.scheduler import Scheduler
from slipstream.training.race.scheduling.timetable import Strategy

BUDGETS = (60, 120, 600, 3600)
CORES = (2, 8, 64)
TUNED = [(60, 2), (120, 2), (600, 2), (120, 8)]  # budgets and cores
CHOICES = {
    "first_round": (0.15, 0.2, 0.3, 0.4),
    "first_slice": (0.02, 0.05, 0.08),
    "first_validations": (0.0, 4.0, 8.0),
    "judged_steps": (0.5, 1.0, 2.0),
    "later_round": (0.08, 0.15, 0.25),
    "narrowing": (0.3, 0.45, 0.6, 0.75),
    "pause": (0.06, 0.1, 0.2),
    "patience": (1.5, 3.0, math.inf),
    "optimism": (0.5, 1.0, 2.0, 4.0),
}
ABLATIONS = {
    "all rules": {},
    "all candidates, however short the budget": {"first_round": 0.9},
    "a trial is judged after any number of steps": {"judged_steps": 0.0},
    "a trial that has stopped improving keeps its place": {"patience": math.inf},
    "validation at any cost": {"pause": 1.0, "first_validations": 0.0},
    "no place for a trial that could catch up": {"optimism": 0.0},
}


def measure_regrets(make: MakeScheduler, cases: list[tuple[int, int]], seeds: int) -> np.ndarray:
    """Return the mean regret of each task, over some budgets and cores."""
    regrets = [
        [load_recording(task, budget).measure_regret(make, cores, seeds) for budget, cores in cases]
        for task in list_tasks()
    ]
    return np.mean(regrets, axis=1)


def print_row(*cells: object) -> None:
    """Print a row of a Markdown table."""
    print("|", " | ".join(f"{cell:.3f}" if isinstance(cell, float) else str(cell) for cell in cells), "|", flush=True)


def print_head(*cells: str) -> None:
    """Begin a Markdown table."""
    print()
    print_row(*cells)
    print_row(*["---"] * len(cells))


def print_comparison(seeds: int) -> None:
    """Print the mean regrets of both schedulers for each budget and machine, and the time of a race."""
    print_head("budget, s", "cores", "slowdown of the curves", "synchronous halving", "scheduler")
    for budget, cores in product(BUDGETS, CORES):
        count = 1 if cores == max(CORES) else seeds  # those races take longest
        sides = [measure_regrets(make, [(budget, cores)], count).mean() for make in (SynchronousHalving, Scheduler)]
        slowdowns = [load_recording(task, budget).slowdown for task in list_tasks()]
        print_row(budget, cores, f"{min(slowdowns):.1f} to {max(slowdowns):.1f}", *sides)
    begun = time.process_time()
    for seed, task in enumerate(islice(cycle(list_tasks()), 1_000)):
        load_recording(task, 120).simulate_race(Scheduler, 2, seed)
    print(f"\n1,000 races of 120 s on two cores take {time.process_time() - begun:.1f} s")


def print_ablations(seeds: int) -> None:
    """Print the mean regret without each rule."""
    print_head("scheduler", "regret")
    for name, changes in ABLATIONS.items():
        print_row(name, measure_regrets(partial(Scheduler, strategy=Strategy(**changes)), TUNED, seeds).mean())


def print_tuning(count: int, seeds: int) -> None:
    """Print each task's regret with the strategy that the others choose. A task leaves with and without `base`."""
    rng = random.Random(0)
    strategies = [Strategy(**{name: rng.choice(values) for name, values in CHOICES.items()}) for _ in range(count)]
    regrets = np.array([measure_regrets(partial(Scheduler, strategy=each), TUNED, seeds) for each in strategies])
    environments = np.array([task.partition("-")[0] for task in list_tasks()])
    chosen = [regrets[:, environments != name].mean(1).argmin() for name in environments]
    left_out = regrets[chosen, np.arange(len(chosen))]
    columns = measure_regrets(SynchronousHalving, TUNED, seeds), left_out, measure_regrets(Scheduler, TUNED, seeds)
    print_head("task", "synchronous halving", "tuned on the others", "default strategy")
    for row in zip(list_tasks(), *columns, strict=True):
        print_row(*row)
    print_row("mean", *np.mean(columns, axis=1))
    print_head("constant", "mean regret of the strategies with each value")
    for name in CHOICES:
        drawn = np.array([getattr(each, name) for each in strategies])
        print_row(name, "; ".join(f"{value:g}: {regrets[drawn == value].mean():.3f}" for value in np.unique(drawn)))
    print(f"\nthe best on all tasks, with {regrets.mean(1).min():.3f}: {strategies[regrets.mean(1).argmin()]}")


def main() -> None:
    """Simulate and print."""
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("--seeds", type=int, default=4, help="draws of the validation episodes")
    parser.add_argument("--ablate", action="store_true", help="turn off one rule at a time")
    parser.add_argument("--tune", type=int, default=0, metavar="COUNT", help="strategies to draw")
    arguments = parser.parse_args()
    print(about()["machine"])
    if arguments.tune:
        print_tuning(arguments.tune, arguments.seeds)
    if arguments.ablate:
        print_ablations(arguments.seeds)
    if not (arguments.tune or arguments.ablate):
        print_comparison(arguments.seeds)


if __name__ == "__main__":
    main()
