"""Whether a long run keeps to its memory and its speed: trains for half an hour, or reads a run there is already.

    python -m benchmarks.system.soak  # Pong by IMPALA, 30 minutes
    python -m benchmarks.system.soak --minutes 5 CartPole-v1 --algorithm a3c
    python -m benchmarks.system.soak --run runs/pong  # its longest stretch between two resumes

Memory is the proportional set size of all the run's processes, looked at every few seconds, without mapped files: other
programs share those, so that what a run has of them changes when they begin and end. What it grows by is the
median of the slopes between pairs of looks (Theil-Sen), leaving out the first two minutes, in which replay, caches and
the allocator fill up.
"""

from __future__ import annotations

import argparse
import json
import statistics
import subprocess
import sys
import tempfile
from pathlib import Path

from scipy.stats import theilslopes

SETTLED = 120.0  # seconds in which a run may still grow
LOOKS = 500  # at most: the slopes are between all pairs
FLAT = 0.03  # of the memory at the start: what may be added by the end

Lines = list[dict[str, float]]


def report(run: Path) -> int:
    """Print a run's memory and speed over its time; 0 if its memory is flat."""
    stretches: list[Lines] = [[]]
    for line in (run / "metrics.jsonl").read_text().splitlines():
        m = json.loads(line)
        if stretches[-1] and m["wall"] < stretches[-1][-1]["wall"]:  # resumed: its clock and processes began anew
            stretches.append([])
        stretches[-1].append(m)
    lines = max(stretches, key=lambda stretch: stretch[-1]["wall"] if stretch else 0.0)
    begun = lines[0]["steps"] if lines else 0
    lines = [m for m in lines if m["wall"] >= SETTLED and m.get("memory_mib")]
    for m in lines:
        m["own_mib"] = m["memory_mib"] - m.get("mapped_files_mib", 0)
    if len(lines) < 10:
        print(f"{run}: shorter than the {SETTLED:.0f} s in which memory may grow", file=sys.stderr)
        return 2
    minutes = (lines[-1]["wall"] - lines[0]["wall"]) / 60
    few = lines[:: max(1, len(lines) // LOOKS)]
    slope, _, low, high = theilslopes([m["own_mib"] for m in few], [m["wall"] / 60 for m in few])
    tenth = max(2, len(lines) // 10)
    parts = lines[:tenth], lines[-tenth:]
    memory = [statistics.median(m["own_mib"] for m in part) for part in parts]
    rate = [(p[-1]["steps"] - p[0]["steps"]) / max(1.0, p[-1]["wall"] - p[0]["wall"]) for p in parts]
    print("| | first tenth | last tenth |\n| --- | --- | --- |")
    print(f"| memory, MiB | {memory[0]:,.0f} | {memory[1]:,.0f} |")
    print(f"| steps/s | {rate[0]:,.0f} | {rate[1]:,.0f} |")
    grown = slope * minutes / memory[0]
    print(f"\n{int(lines[-1]['steps'] - begun):,} steps in {lines[-1]['wall'] / 60:.0f} minutes")
    print(
        f"memory changed by {slope * 60:+.1f} MiB an hour (95 % interval {low * 60:+.1f} to {high * 60:+.1f}), "
        f"{grown:+.1%} in all: {'flat' if grown < FLAT else 'NOT FLAT'}"
    )
    return 0 if grown < FLAT else 1


def main() -> int:
    """Train, unless a run is given, and report."""
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("--run", type=Path, help="report on this run instead of training")
    parser.add_argument("--minutes", type=float, default=30.0)
    parser.add_argument("train", nargs=argparse.REMAINDER, help="environment and options for slipstream train")
    options = parser.parse_args()
    if options.run:
        return report(options.run)
    with tempfile.TemporaryDirectory(prefix="slipstream-soak-") as place:
        train = options.train or ["PongNoFrameskip-v4", "--algorithm", "impala"]
        command = [
            sys.executable,
            "-m",
            "slipstream",
            "train",
            *train,
            "--run",
            f"{place}/run",
            "--total-steps",
            "1_000_000_000",
            "--limits.max-seconds",
            str(60 * options.minutes),
        ]
        ended = subprocess.run(command)
        return ended.returncode or report(Path(place) / "run")


if __name__ == "__main__":
    sys.exit(main())
