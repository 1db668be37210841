"""Processes that start their work at the same moment."""

from __future__ import annotations

import multiprocessing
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
