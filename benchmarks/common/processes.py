"""Processes that start their work at the same moment, or run on some of the cores."""

from __future__ import annotations

import json
import multiprocessing
import os
import subprocess
import sys
import time
from collections.abc import Callable
from typing import Any


def start(function: Callable[..., None], *args: Any) -> Any:
    """Start a process."""
    process = multiprocessing.get_context("spawn").Process(target=function, args=args, daemon=True)
    process.start()
    return process


def wait(done: Callable[[], bool], processes: list[Any], seconds: float = 120) -> None:
    """Wait until something is so; a process that dies meanwhile ends the benchmark."""
    end = time.monotonic() + seconds
    while not done():
        if time.monotonic() > end or any(p.exitcode for p in processes):
            finish(processes)
            raise SystemExit("a process of the benchmark died or did not begin")
        time.sleep(0.01)


def finish(processes: list[Any]) -> None:
    """Let processes end, or end them."""
    for p in processes:
        p.join(10)
        if p.is_alive():
            p.kill()


def on_cores(count: int, command: list[str], **environ: str) -> dict[str, float]:
    """The JSON that a command prints last, when it runs on so many cores."""
    cores = sorted(os.sched_getaffinity(0))[:count]
    done = subprocess.run(
        command,
        preexec_fn=lambda: os.sched_setaffinity(0, cores),
        env=os.environ | environ,
        capture_output=True,
        text=True,
        check=False,
    )
    if done.returncode:
        sys.exit(done.stderr)
    return json.loads(done.stdout.splitlines()[-1])
