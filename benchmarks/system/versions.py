"""Steps a second of one training by this checkout and by another, in turn: what a change has gained, or cost.

    git worktree add ../before HEAD~1
    python -m benchmarks.system.versions ../before -- PongNoFrameskip-v4 --algo impala --total-steps 12_000

What follows `--` goes to `slipstream train`. Steps are counted from the first update on; a ratio is that of one turn.
The seconds of the whole command and its peak memory are printed too.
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

from benchmarks.common.figures import median_and_range

OURS = Path(__file__).resolve().parents[2]


def measured(checkout: Path, options: list[str], seed: int) -> tuple[float, float, float]:
    """Steps/s, seconds and peak MiB of a training by a checkout's code."""
    with tempfile.TemporaryDirectory() as place:
        run, begun = Path(place) / "run", time.perf_counter()
        done = subprocess.run(
            [sys.executable, "-m", "slipstream", "train", *options, "--seed", str(seed), "--run", str(run), "--json"],
            capture_output=True,
            text=True,
            env={**os.environ, "PYTHONPATH": str(checkout / "src")},
            check=False,
        )
        seconds = time.perf_counter() - begun
        if done.returncode:
            sys.exit(f"{checkout}: {done.stderr}")
        looks = [json.loads(line) for line in (run / "metrics.jsonl").read_text().splitlines()]
    learning = [poll for poll in looks if poll["updates"]]
    if len(learning) < 2:
        sys.exit("too short a run to be timed: give it more --total-steps")
    rate = (learning[-1]["steps"] - learning[0]["steps"]) / (learning[-1]["wall"] - learning[0]["wall"])
    return rate, seconds, json.loads(done.stdout)["peak_memory_mib"]


def main() -> None:
    """Measure and print."""
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("other", type=Path, help="a checkout of the project at the other commit")
    parser.add_argument("options", nargs="+", help="of slipstream train, after --")
    parser.add_argument("--turns", type=int, default=3)
    a = parser.parse_args()
    if not (a.other / "src" / "slipstream").is_dir():
        parser.error(f"{a.other} is no checkout of Slipstream: it has no src/slipstream")
    turns = [[measured(side, a.options, seed) for side in (a.other.resolve(), OURS)] for seed in range(a.turns)]
    print("| | the other | this | ratio |\n| --- | --- | --- | --- |")
    for i, (name, form) in enumerate((("steps/s", ",.0f"), ("seconds", ".1f"), ("peak PSS, MiB", ",.0f"))):
        theirs, ours = ([turn[side][i] for turn in turns] for side in (0, 1))
        ratios = median_and_range([this / other for other, this in zip(theirs, ours, strict=True)], ".2f")
        print(f"| {name} | {median_and_range(theirs, form)} | {median_and_range(ours, form)} | {ratios} |")


if __name__ == "__main__":
    main()
