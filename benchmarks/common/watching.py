"""Runs a command and watches its time and memory from outside."""

from __future__ import annotations

import json
import subprocess
import time
from contextlib import suppress
from dataclasses import dataclass
from pathlib import Path

import yaml

SAMPLE_EVERY = 0.2  # seconds between looks at memory


def tree_pss_mib(pid: int) -> float:
    """Proportional set size of a process and all its descendants (pages they share are counted once)."""
    import psutil

    total = 0
    with suppress(psutil.Error):
        root = psutil.Process(pid)
        for process in [root, *root.children(recursive=True)]:
            with suppress(OSError, ValueError):
                for line in Path(f"/proc/{process.pid}/smaps_rollup").read_text().splitlines():
                    if line.startswith("Pss:"):
                        total += int(line.split()[1])
                        break
    return total / 1024


@dataclass(frozen=True)
class Watched:
    """How a command ended: code, what it printed, seconds, peak memory in MiB, and when it was started."""

    code: int | None
    out: str
    err: str
    wall: float
    peak: float
    begun: float


def watched(command: list[str], place: Path, timeout: float, every: float = SAMPLE_EVERY) -> Watched:
    """Carry out a command in `place`, looking at the memory of its process tree until it ends."""
    out, err, peak = place / "out", place / "err", 0.0
    with out.open("wb") as o, err.open("wb") as e:
        begun = time.monotonic()
        process = subprocess.Popen(command, stdout=o, stderr=e, cwd=place)
        while process.poll() is None and time.monotonic() - begun < timeout:
            peak = max(peak, tree_pss_mib(process.pid))
            with suppress(subprocess.TimeoutExpired):
                process.wait(every)
        wall = time.monotonic() - begun
    if process.poll() is None:
        process.terminate()
        process.wait(30)
    return Watched(process.returncode, out.read_text(), err.read_text(), wall, peak, begun)


def logged_span(run: Path) -> tuple[float, float]:
    """Clocks of a run's first step and of its last checkpoint, when nothing runs any more.

    A learner starts before the actors, whose games take seconds to load: its start does not count.
    """
    log = [json.loads(line) for line in (run / "log.jsonl").read_text().splitlines()]
    workers = yaml.safe_load((run / "config.yaml").read_text())["workers"]
    first = min(line["clock"] for line in log if line["message"] == "started" and line["worker"] < workers)
    return first, max(line["clock"] for line in log if line["message"].startswith("checkpoint"))
