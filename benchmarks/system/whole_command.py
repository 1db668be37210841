"""The time of `slipstream train` from the command to its exit, over its training, beside another checkout.

    git worktree add ../before HEAD~1
    python -m benchmarks.system.whole_command ../before

The checkouts take turns, with one seed for each turn. A first turn fills a bytecode cache of the benchmark's own, and
does not count. The time of training is the `seconds` of the run's summary, and the CPU is that of all processes.
"""

from __future__ import annotations

import argparse
import json
import os
import subprocess
import sys
import tempfile
import time
from pathlib import Path

from benchmarks.common.figures import about, median_and_range

OURS = Path(__file__).resolve().parents[2]
HELP = "--help"
Figures = dict[str, float]


def measure_command(checkout: Path, subject: str, seed: int, cache: str) -> Figures:
    """Time `slipstream train SUBJECT` with a checkout's code."""
    environ = os.environ | {"PYTHONPATH": str(checkout / "src"), "PYTHONPYCACHEPREFIX": cache}
    environ.pop("PYTHONDONTWRITEBYTECODE", None)
    options = [] if subject == HELP else ["--seed", str(seed), "--run", "run"]
    command = [sys.executable, "-m", "slipstream", "train", subject, *options]
    with tempfile.TemporaryDirectory() as place:
        cpu = _read_children_cpu()
        begun = time.perf_counter()
        done = subprocess.run(command, cwd=place, env=environ, capture_output=True, text=True, check=False)
        whole = time.perf_counter() - begun
        if done.returncode:
            sys.exit(f"{checkout}: {done.stderr}")
        figures = {"whole, s": whole, "CPU, s": _read_children_cpu() - cpu}
        if subject == HELP:
            return figures
        training = json.loads(Path(place, "run", "summary.json").read_bytes())["seconds"]
    return figures | {"training, s": training, "outside training, s": whole - training, "ratio": whole / training}


def _read_children_cpu() -> float:
    times = os.times()
    return times.children_user + times.children_system


def take_turns(checkouts: list[Path], subject: str, turns: int, cache: str) -> list[list[Figures]]:
    """Return the figures of each checkout. The first of a turn is the last of the next."""
    found: list[list[Figures]] = [[] for _ in checkouts]
    order = list(range(len(checkouts)))
    for seed in range(turns + 1):
        for side in order:
            found[side].append(measure_command(checkouts[side], subject, seed, cache))
        order.reverse()
    return [figures[1:] for figures in found]


def main() -> None:
    """Measure and print."""
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("other", type=Path, help="a checkout of the project at the other commit")
    parser.add_argument("--envs", nargs="*", default=["CartPole-v1", "Pendulum-v1"])
    parser.add_argument("--turns", type=int, default=7)
    asked = parser.parse_args()
    if not (asked.other / "src" / "slipstream").is_dir():
        parser.error(f"{asked.other} is no checkout of Slipstream: it has no src/slipstream")
    if asked.turns < 1:
        parser.error("--turns must be at least 1")
    print(f"{about()['machine']}; median (least to greatest) of {asked.turns} turns\n")
    print("| slipstream train | figure | the other | this |\n| --- | --- | --- | --- |")
    with tempfile.TemporaryDirectory() as cache:
        for subject in (HELP, *asked.envs):
            sides = take_turns([asked.other.resolve(), OURS], subject, asked.turns, cache)
            for name in sides[0][0]:
                cells = [median_and_range([figures[name] for figures in side], ".2f") for side in sides]
                print(f"| {subject} | {name} | {' | '.join(cells)} |", flush=True)


if __name__ == "__main__":
    main()
