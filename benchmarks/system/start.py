"""How long `slipstream train CartPole-v1` takes to its first step, beside `import torch` alone, by turns.

    python -m benchmarks.system.start --turns 10

An update follows some ten milliseconds later.
"""

from __future__ import annotations

import argparse
import json
import os
import statistics
import subprocess
import sys
import tempfile
import time
from pathlib import Path


def first_step(standby: int = 0) -> float:
    """Seconds from the command to the first worker that steps; `standby`: for how long a launcher then stays ready."""
    with tempfile.TemporaryDirectory() as place:
        run = Path(place, "run")
        command = [sys.executable, "-m", "slipstream", "train", "CartPole-v1", "--total-steps", "300", "--show", "none"]
        begun = time.time()
        environ = {**os.environ, "SLIPSTREAM_STANDBY": str(standby)}
        subprocess.run([*command, "--run", str(run)], check=True, stdout=subprocess.DEVNULL, env=environ)
        log = [json.loads(line) for line in (run / "log.jsonl").read_text().splitlines()]
    return min(line["time"] for line in log if line["message"] == "started") - begun


def import_torch() -> float:
    """Seconds that Python needs to import torch and to end."""
    begun = time.time()
    subprocess.run([sys.executable, "-c", "import torch, os; os._exit(0)"], check=True)
    return time.time() - begun


def main() -> None:
    """Print a table."""
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("--turns", type=int, default=10)
    turns = parser.parse_args().turns
    found = [(first_step(), first_step(60), import_torch()) for _ in range(turns + 1)][1:]  # the first begins cold
    print("| | seconds, median (least to most) |\n| --- | --- |")
    names = ("to the first step", "where a launcher is ready (`SLIPSTREAM_STANDBY`)", "`import torch` alone")
    for name, times in zip(names, zip(*found, strict=True), strict=True):
        print(f"| {name} | {statistics.median(times):.2f} ({min(times):.2f} to {max(times):.2f}) |")


if __name__ == "__main__":
    main()
