"""A trial as a fresh `slipstream` process, whose use of RAM, CPU and GPU is measured from outside."""

from __future__ import annotations

import os
import shutil
import subprocess
import tempfile
import time
from collections.abc import Callable
from contextlib import suppress

import numpy as np
import psutil

from slipstream.config.values import Json
from slipstream.errors import Interrupted
from slipstream.system.process_state import export_process_state
from slipstream.system.processes import PythonChild
from slipstream.system.standby import VARIABLE
from slipstream.watch.usage import measure_total_pss_mib

SAMPLE_EVERY = 0.5  # seconds between samples of a run's processes
GPU_EVERY = 2.0
GPU_QUERY = ("nvidia-smi", "--query-gpu=utilization.gpu", "--format=csv,noheader,nounits")
STOP_SECONDS = 15.0  # a run that is told to stop saves a checkpoint, within 10 s


class Tree:
    """Peak RAM, CPU seconds and GPU use of a process and its descendants, by sampling."""

    def __init__(self, pid: int) -> None:
        self.pid, self.peak_mib = pid, 0.0
        self.cpu: dict[int, float] = {}
        self.gpu: list[float] = []
        self.next_gpu = time.monotonic() if shutil.which(GPU_QUERY[0]) else float("inf")

    def poll(self) -> None:
        """Sample the resource usage of the process tree."""
        pids = []
        with suppress(psutil.Error):
            root = psutil.Process(self.pid)
            for process in [root, *root.children(recursive=True)]:
                with suppress(psutil.Error):
                    times = process.cpu_times()
                    self.cpu[process.pid] = times.user + times.system
                    pids.append(process.pid)
        self.peak_mib = max(self.peak_mib, measure_total_pss_mib(pids) or 0.0)
        if time.monotonic() >= self.next_gpu:
            self.next_gpu = time.monotonic() + GPU_EVERY
            with suppress(OSError, ValueError, subprocess.SubprocessError):
                said = subprocess.run(GPU_QUERY, capture_output=True, text=True, timeout=2, check=True).stdout
                self.gpu.append(max(float(line) for line in said.split()) / 100)  # the busiest


def execute(arguments: list[str], should_stop: Callable[[], bool]) -> Json:
    """Carry out `slipstream <arguments>` in a fresh process that does not outlive this one, and watch it to its end.

    Returns:
        code: exit code (minus the signal that killed it); error: the end of what it wrote there; wall: seconds from
        start to end; cpu_seconds: user and system time of the whole tree; peak_memory_mib: PSS of the tree (RSS where
        the kernel does not tell); gpu: mean use of the busiest GPU, or none.
    """
    begun = time.monotonic()
    with tempfile.TemporaryFile() as errors:
        # Without a standby launcher, all resource use is the run's own.
        environ = {**os.environ, **export_process_state(), VARIABLE: "0"}
        process = PythonChild(["-m", "slipstream", *arguments], environ, stdout=subprocess.DEVNULL, stderr=errors)
        try:
            tree = _watch(process, should_stop)
        finally:
            _end(process)
        wall = time.monotonic() - begun
        errors.seek(0)
        said = errors.read().decode(errors="replace")[-4000:].strip()
    reaped = process.cpu_seconds  # this omits unreaped descendants; the samples omit the last moment
    return {
        "code": process.returncode,
        "error": said if process.returncode else None,
        "wall": wall,
        "cpu_seconds": max(reaped, sum(tree.cpu.values())),
        "peak_memory_mib": round(tree.peak_mib, 1),
        "gpu": float(np.mean(tree.gpu)) if tree.gpu else None,
    }


def _watch(process: PythonChild, should_stop: Callable[[], bool]) -> Tree:
    """Wait for a child process, and return its sampled resource usage."""
    tree, due = Tree(process.pid), 0.0
    while not process.has_ended():
        if should_stop():
            raise Interrupted("the trial was stopped")
        if time.monotonic() >= due:
            tree.poll()
            due = time.monotonic() + SAMPLE_EVERY
        time.sleep(0.02)
    return tree


def _end(process: PythonChild) -> None:
    """Stop a child, gracefully if possible."""
    try:
        process.terminate()
        process.wait(STOP_SECONDS)
    except subprocess.TimeoutExpired:
        pass
    finally:
        process.close()
