"""Measures a GPU with many cores. Each part ends within eight minutes, and prints each result as soon as it exists.

    python -m benchmarks.system.gpu [--parts speed pong] [--turns 3] [--options algo.learning_rate=1e-3 ...]

results  the largest relative error of each algorithm's first updates, against the CPU's from the same experience
speed    PPO on Pong with the Nature CNN and four epochs; sides: emulator, slipstream, graphs, sb3, factory
pong     the time to a mean return of 18 and of 20 with default options, and the curve
network  two convolutions and LSTMCell(5184, 256) under A3C; sides: slipstream, cpu, textbook
games    the score after a minute of two games on which nothing was tuned; sides: slipstream, factory
workers  the steps to 18 on Pong with eight workers, communication and GPU memory; sides: a2c, ppo, a3c
cores    device="cpu" on 2, 4, 8 and 16 cores; sides: pong, halfcheetah

`factory` needs Sample Factory 2.1.1. It pins old libraries, but runs here with today's:

    pip install --no-deps sample-factory==2.1.1 signal-slot-mp faster-fifo colorlog tensorboardx

A side that fails or hangs is reported, and the others go on. The exit code is then 1.
"""

from __future__ import annotations

import argparse
import signal
import subprocess
import sys
import tempfile
import time
from contextlib import suppress
from pathlib import Path

import yaml

from benchmarks.common.figures import about
from benchmarks.system.gpu.parts import PARTS, SIDES
from benchmarks.system.gpu.sides import Runner


def parse_option(text: str) -> tuple[str, object]:
    """Read NAME=YAML."""
    name, equals, value = text.partition("=")
    if not equals:
        raise argparse.ArgumentTypeError(f"{text!r} is not NAME=YAML")
    with suppress(ValueError):  # YAML 1.1 takes 1e-3 for a word
        if "e" in value.lower():
            return name, float(value)
    return name, yaml.safe_load(value)


def parse_arguments() -> argparse.Namespace:
    """Read the command line."""
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    add = parser.add_argument
    add("--parts", nargs="+", choices=list(PARTS), default=list(PARTS))
    add("--sides", nargs="+", choices=SIDES, default=SIDES, metavar="SIDE", help="measure only these")
    add("--device", default="cuda", help="cpu rehearses the benchmark")
    add("--seconds", type=float, help="of each training, from its first update; each part has a default")
    add("--seeds", type=int, nargs="+", help="default: 1 2 3 for pong and workers, and 1 for games")
    add("--turns", type=int, default=1, help="of speed, network and cores")
    add("--options", type=parse_option, nargs="+", default=[], metavar="NAME=YAML", help="of Slipstream's sides")
    add("--unconfirmed", action="store_true", help="stop at the target without confirming it in fresh episodes")
    add("--batch", type=int, default=8192, help="of the peers in speed; a minibatch is a quarter")
    add("--cores", type=int, nargs="+", default=[2, 4, 8, 16], help="of the part cores")
    add("--at-once", type=int, help="runs of the part workers; default: one for every eight cores")
    add("--patience", type=float, default=90, help="seconds for a side to start and end, after which it has hung")
    add("--limit", type=float, default=480, help="seconds of a part, after which its other runs are left out")
    add("--runs", type=Path, help="keep the runs and the output of all sides in this folder")
    arguments = parser.parse_args()
    arguments.options = dict(arguments.options)
    return arguments


def describe_gpus() -> str:
    """Ask the driver, so that this process has no CUDA context."""
    command = ["nvidia-smi", "--query-gpu=name,memory.total,driver_version", "--format=csv,noheader"]
    with suppress(OSError, subprocess.SubprocessError):
        return subprocess.run(command, capture_output=True, text=True, timeout=10, check=True).stdout.strip()
    return "no GPU of NVIDIA"


def main() -> None:
    """Measure and print."""
    arguments = parse_arguments()
    sys.stdout.reconfigure(line_buffering=True)
    signal.signal(signal.SIGTERM, lambda *_: sys.exit("terminated"))  # so that the sides are ended too
    facts = about()
    print(facts["machine"], describe_gpus(), facts["versions"], sep="; ")
    with tempfile.TemporaryDirectory(ignore_cleanup_errors=True) as place:
        runner = Runner(arguments.runs or Path(place), arguments.patience)
        try:
            for part in arguments.parts:
                begun = time.monotonic()
                runner.deadline = begun + arguments.limit
                print(f"\n## {part}, on {arguments.device}", arguments.options or "")
                PARTS[part](runner, arguments)
                print(f"({part} took {time.monotonic() - begun:.0f} s)")
        finally:
            runner.close()
    if runner.failures:
        sys.exit(f"failed: {'; '.join(runner.failures)}")


if __name__ == "__main__":
    main()
