"""Time budgets on 64 simulators of four Ray nodes, beside 8 simulators of one machine. A step waits for 50 ms.

    python -m benchmarks.scaling.cluster [--only cluster killed] [--seeds 0 1 2] [--seconds 180]

machine  8 simulators without a cluster
third    64 simulators for a third of the time
cluster  64 simulators
killed   the same, and a node is killed at half time
frozen   the same, and a node stops answering at half time

The nodes are those of `benchmarks.common.namespaces`, 5 ms apart each way. A score of 0 is random play, and 1 a
hand-written controller. The simulators count their own steps, in all phases of the call.
"""

from __future__ import annotations

import argparse
import inspect
import os
import signal
import tempfile
import threading
import time
from pathlib import Path

import slipstream as ss
from benchmarks.common.figures import about
from benchmarks.common.namespaces import Nodes, enter_namespaces, start_nodes
from benchmarks.learning.defaults import workaday
from benchmarks.learning.defaults.measure import by_policy, score

STEP_SECONDS, NODES, CPUS = 0.05, 4, 16
ROWS = ("machine", "third", "cluster", "killed", "frozen")
FAULTS = {"killed": signal.SIGKILL, "frozen": signal.SIGSTOP}
SIMULATOR = f"""
import time

import gymnasium as gym
import numpy as np
from gymnasium import spaces

{inspect.getsource(workaday.Inventory)}

class Simulator(Inventory):
    def __init__(self, tally):
        self.tally = open(tally, "ab", buffering=0)

    def step(self, action):
        time.sleep({STEP_SECONDS})
        self.tally.write(b".")
        return super().step(action)
"""


def measure_budget(nodes: Nodes, row: str, seconds: float, seed: int, show: str) -> str:
    """Train, and return the cells of the table."""
    options = {"workers": 8} if row == "machine" else {"workers": NODES * CPUS, "cluster": "auto"}
    budget = seconds / 3 if row == "third" else seconds
    if row in FAULTS:
        threading.Timer(budget / 2, nodes.signal_node, (-1, FAULTS[row])).start()
    with tempfile.TemporaryDirectory() as place:
        tally = Path(place, "tally")
        begun = time.monotonic()
        options |= {"env_kwargs": {"tally": str(tally)}, "time_budget": budget, "seed": seed, "show": show}
        run = ss.train("plant.py:Simulator", run=f"{place}/run", **options)
        elapsed = time.monotonic() - begun
        busy = tally.stat().st_size * STEP_SECONDS / options["workers"] / elapsed
        reached = score(workaday.Inventory, by_policy(ss.load(run)))
    if row in FAULTS:
        nodes.signal_node(-1, signal.SIGKILL)
        nodes.add_nodes(1)
    trials = run.summary["attempts"]
    failed = sum(bool(trial["failure"]) for trial in trials)
    cells = f"{elapsed:.0f} of {budget:.0f} | {busy:.0%} | {run.steps:,} | {reached:.3f} | {failed} of {len(trials)}"
    return f"{cells} | {run.verdict.played} | {run.summary['policy']}"


def main() -> None:
    """Measure and print."""
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("--only", nargs="+", choices=ROWS, default=ROWS)
    parser.add_argument("--seeds", type=int, nargs="+", default=[0, 1, 2])
    parser.add_argument("--seconds", type=float, default=180)
    parser.add_argument("--show", choices=["none", "plain"], default="none")
    arguments = parser.parse_args()
    enter_namespaces()
    print(about()["machine"])
    print("\n| | seed | seconds | busy | training steps | score | failed trials | test episodes | policy |")
    print("| --- " * 9 + "|")
    with tempfile.TemporaryDirectory() as project, start_nodes(Path(project), NODES, CPUS) as nodes:
        Path(project, "plant.py").write_text(SIMULATOR)
        os.chdir(project)
        for row in arguments.only:
            for seed in arguments.seeds:
                cells = measure_budget(nodes, row, arguments.seconds, seed, arguments.show)
                print(f"| {row} | {seed} | {cells} |", flush=True)


if __name__ == "__main__":
    main()
