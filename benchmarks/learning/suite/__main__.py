"""What the command with no options learns on other people's environments. 0 is random play, and 1 the reference.

    pip install --no-deps -r benchmarks/learning/suite/requirements.txt
    python -m benchmarks.learning.suite [--seeds 3] [--only NAME ...] [--peer 3]

These are the development tasks; `learning.time_budget` measures the test tasks. --peer also trains Stable-Baselines3.
"""

from __future__ import annotations

import argparse
import statistics
from concurrent.futures import ProcessPoolExecutor

import numpy as np

from benchmarks.common.figures import about
from benchmarks.learning.suite.scoring import measure_default, measure_random_play, silence_packages
from benchmarks.learning.suite.tasks import DEVELOPMENT
from slipstream.watch.iqm import compute_iqm


def measure_peer_by_steps(name: str, seed: int) -> float:
    """Measure the return of Stable-Baselines3, which is optional, after the task's steps."""
    from benchmarks.learning.suite.peer import measure_peer

    return measure_peer(name, seed)[0]


def print_table(names: list[str], seeds: int, peer_seeds: int, jobs: int) -> None:
    """Print every seed's score, the interquartile mean and the worst median."""
    sides = [(measure_default, seeds), (measure_peer_by_steps, peer_seeds)][: 1 + bool(peer_seeds)]
    titles, scores = ["Slipstream", "Stable-Baselines3"][: len(sides)], []
    print(f"\n| task | steps | random play | reference | {' | '.join(titles)} |\n{'| --- ' * (4 + len(sides))}|")
    with ProcessPoolExecutor(jobs, initializer=silence_packages) as pool:
        lows = {name: pool.submit(measure_random_play, name) for name in names}
        runs = {name: [[pool.submit(side, name, seed) for seed in range(n)] for side, n in sides] for name in names}
        for name in names:
            low, task = lows[name].result(), DEVELOPMENT[name]
            scores.append([[(run.result() - low) / (task.reference - low) for run in side] for side in runs[name]])
            cells = " | ".join(" · ".join(f"{score:.2f}" for score in side) for side in scores[-1])
            print(f"| {name} | {task.steps:,} | {low:,.4g} | {task.reference:,g} | {cells} |", flush=True)
    each = [np.array(side) for side in zip(*scores, strict=True)]
    print(f"| interquartile mean | | | | {' | '.join(f'{float(compute_iqm(side.ravel())):.2f}' for side in each)} |")
    print(f"| worst median | | | | {' | '.join(f'{min(map(statistics.median, side)):.2f}' for side in each)} |")


def main() -> None:
    """Measure and print."""
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("--seeds", type=int, default=3)
    parser.add_argument("--only", nargs="+", choices=list(DEVELOPMENT), default=list(DEVELOPMENT), metavar="NAME")
    parser.add_argument("--peer", type=int, default=0, metavar="SEEDS")
    parser.add_argument("--jobs", type=int, default=2, help="runs at the same time")
    a = parser.parse_args()
    print(about()["machine"])
    print_table(a.only, a.seeds, a.peer, a.jobs)


if __name__ == "__main__":
    main()
