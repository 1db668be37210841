"""Timing, medians with their spread, and the description of the machine."""

from __future__ import annotations

import os
import platform
import statistics
import sys
import time
from collections.abc import Callable, Sequence
from contextlib import suppress
from importlib.metadata import version
from pathlib import Path
from typing import Any

import numpy as np
from numpy.typing import NDArray


def aligned(size: int) -> NDArray[np.float32]:
    """Zeros where torch would put them (a multiple of 64 bytes): elsewhere a copy may take 20 times as long."""
    raw = np.zeros(4 * size + 64, np.uint8)
    at = -raw.ctypes.data % 64
    return raw[at : at + 4 * size].view(np.float32)


def timed(sides: dict[str, Callable[[], Any]], repeats: int, seconds: float) -> dict[str, list[float]]:
    """Microseconds a call of each side, per repeat.

    Within a repeat the sides take short turns, in changing order, and each side's number is the median of its
    turns: what else the machine does hits few turns, and all sides alike.
    """
    calls = {}
    for name, f in sides.items():
        f()
        begun = time.perf_counter()
        f()
        calls[name] = max(1, int(1e-3 / max(1e-7, time.perf_counter() - begun)))
    found: dict[str, list[float]] = {name: [] for name in sides}
    for _ in range(repeats):
        turns: dict[str, list[float]] = {name: [] for name in sides}
        order, end = list(sides), time.perf_counter() + seconds
        while time.perf_counter() < end or len(turns[order[-1]]) < 5:
            order.append(order.pop(0))
            for name in order:
                f, n = sides[name], calls[name]
                begun = time.perf_counter()
                for _ in range(n):
                    f()
                turns[name].append((time.perf_counter() - begun) / n * 1e6)
        for name, all_turns in turns.items():
            found[name].append(statistics.median(all_turns))
    return found


def spread(values: list[float]) -> dict[str, float]:
    """Median, least and greatest."""
    return {"median": statistics.median(values), "min": min(values), "max": max(values)}


def median_and_range(values: Sequence[float], form: str) -> str:
    """`median (least to greatest)`, each in a format such as `.2f`."""
    return f"{statistics.median(values):{form}} ({min(values):{form}} to {max(values):{form}})"


def cpu() -> str:
    """The processor's name."""
    with suppress(OSError):
        for line in Path("/proc/cpuinfo").read_text().splitlines():
            if line.startswith("model name"):
                return line.split(":", 1)[1].strip()
    return platform.processor() or platform.machine()


def about() -> dict[str, str]:
    """Where and with what this was measured."""
    packages = ", ".join(f"{p} {version(p)}" for p in ("slipstream-rl", "torch", "numpy"))
    cores = len(os.sched_getaffinity(0)) if hasattr(os, "sched_getaffinity") else os.cpu_count()
    load = f"{os.getloadavg()[0]:.1f}"
    return {
        "command": "python " + " ".join(sys.argv),
        "date": time.strftime("%Y-%m-%d %H:%M:%S %Z"),
        "versions": f"Python {platform.python_version()}, {packages}",
        "machine": f"{cpu()}, {cores} cores, {platform.system()} {platform.release()}, load {load} at the start",
    }


def number(v: dict[str, float], unit: str = "") -> str:
    """`median [min to max] unit`."""
    digits = 2 if v["median"] < 100 else 0
    return f"{v['median']:>11,.{digits}f} [{v['min']:,.{digits}f} to {v['max']:,.{digits}f}] {unit}".rstrip()
