"""How often a verdict is false where environments and controllers are awkward, by a plain loop as the oracle.

    python -m benchmarks.learning.fair_test.matrix [--parts eval against base budget power] [--only NAME ...]

`eval` has every pair of an environment and a controller. Each other door has every environment, and the controllers
in turn. `power` tests one correction whose true gain is set by a fee: to four standard errors, and to zero.
"""

from __future__ import annotations

import argparse
import itertools
import multiprocessing
import tempfile
from collections import Counter
from concurrent.futures import ProcessPoolExecutor
from pathlib import Path

from benchmarks.common.figures import about
from benchmarks.learning.fair_test import cells
from benchmarks.learning.fair_test.cells import Cell
from benchmarks.learning.fair_test.controllers import CONTROLLERS
from benchmarks.learning.fair_test.environments import ENVIRONMENTS

PARTS = ("eval", *cells.DOORS, "power")
POWER_EPISODES = 13  # one cycle of the weeks
STANDARD_ERRORS = 4.0


def measure_cell(env: str, controller: str, door: str) -> Cell:
    """Measure one cell in a folder of its own."""
    with tempfile.TemporaryDirectory() as place:
        if door == "eval":
            return cells.measure_evaluation(env, controller, Path(place))
        return cells.measure_training(env, controller, door, Path(place))


def list_pairs(door: str) -> list[tuple[str, str]]:
    """List the environments and controllers of a door."""
    if door == "eval":
        return list(itertools.product(ENVIRONMENTS, CONTROLLERS))
    in_turn = itertools.islice(itertools.cycle(CONTROLLERS), 5 * list(cells.DOORS).index(door), None)
    return list(zip(ENVIRONMENTS, in_turn, strict=False))


def print_door(door: str, found: list[Cell]) -> None:
    """Print a row, and the cells that are wrong."""
    claims = Counter(cell.claim for cell in found)
    row = [
        door,
        len(found),
        claims["refused"],
        claims["untested"],
        claims["better"],
        f"{sum(cell.misses for cell in found)} of {sum(cell.means for cell in found)}",
        sum(cell.near_misses for cell in found),
        sum(cell.is_false_better for cell in found),
        sum(cell.delivers_worse for cell in found),
    ]
    print(f"| {' | '.join(map(str, row))} |", flush=True)
    for cell in found:
        if cell.is_wrong or (cell.claim in ("refused", "untested") and cell.controller != "wall clock"):
            print(f"  {cell}: {' '.join(cell.said.split())}", flush=True)


def count_deliveries(env: str, run: Path, repeats: int) -> tuple[int, int]:
    """Count the deliveries of a true gain, and those of none."""
    with tempfile.TemporaryDirectory() as place:
        gain, none = (
            cells.count_deliveries(env, run, Path(place), errors, POWER_EPISODES, repeats)
            for errors in (STANDARD_ERRORS, 0.0)
        )
    return gain, none


def print_power(pool: ProcessPoolExecutor, repeats: int) -> None:
    """A single episode has no standard error."""
    names = [name for name in ENVIRONMENTS if name != "OneStorm"]
    with tempfile.TemporaryDirectory() as place:
        run = cells.train_correction(Path(place))
        counts = list(pool.map(count_deliveries, names, itertools.repeat(run), itertools.repeat(repeats)))
    tests = len(names) * repeats
    for column, title in enumerate((f"a gain of {STANDARD_ERRORS:g} standard errors", "no gain")):
        each = {name: count[column] for name, count in zip(names, counts, strict=True)}
        print(f"\n{title}: delivered in {sum(each.values())} of {tests} tests; of {repeats} each: {each}")


def main() -> None:
    """Measure and print."""
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("--parts", nargs="+", choices=PARTS, default=PARTS)
    parser.add_argument("--only", nargs="+", choices=[*ENVIRONMENTS, *CONTROLLERS], help="a door's cells with these")
    parser.add_argument("--repeats", type=int, default=5, help="of each test of the power")
    parser.add_argument("--jobs", type=int, default=2)
    arguments = parser.parse_args()
    print(about()["machine"])
    head = ["door", "cells", "refused", "untested", '"better"', "intervals that miss the oracle's", "its mean"]
    print(f"\n| {' | '.join(head)} | false claims | worse policies delivered |\n{'| --- ' * (len(head) + 2)}|")
    with ProcessPoolExecutor(arguments.jobs, multiprocessing.get_context("spawn")) as pool:
        for door in arguments.parts:
            if door == "power":
                print_power(pool, arguments.repeats)
            else:
                pairs = [pair for pair in list_pairs(door) if not arguments.only or set(pair) & set(arguments.only)]
                envs = [env for env, _ in pairs]
                controllers = [controller for _, controller in pairs]
                print_door(door, list(pool.map(measure_cell, envs, controllers, itertools.repeat(door))))


if __name__ == "__main__":
    main()
