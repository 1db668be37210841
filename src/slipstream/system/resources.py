"""The resource limits and the resource usage of a process."""

from __future__ import annotations

import functools
import os
import shutil
import subprocess
import sys
import sysconfig
import time
from collections.abc import Iterable
from contextlib import suppress
from pathlib import Path

CPU_CLOCK_TICK = 1 / 64 if sys.platform == "win32" else 0.0  # seconds by which `time.process_time` advances at once
_MACHINE = sysconfig.get_platform()
if sys.platform != "win32":
    import resource

    _MACHINE = os.uname().machine
HAS_ORDERED_MEMORY = _MACHINE.endswith(("x86_64", "amd64", "i386", "i686"))  # stores and loads are seen in order


def list_allowed_cores() -> set[int]:
    """List the cores on which this process may run."""
    if sys.platform == "linux":
        return os.sched_getaffinity(0)
    if sys.platform == "win32":
        import psutil

        return set(psutil.Process().cpu_affinity()) or set(range(os.cpu_count() or 1))  # empty across groups of 64
    return set(range(os.cpu_count() or 1))


def count_threads_per_core(topology: Path = Path("/sys/devices/system/cpu")) -> int:
    """Count the hardware threads that this process may use of one physical core; 1 where the system does not tell."""
    allowed = list_allowed_cores()
    try:
        cores = {(topology / f"cpu{cpu}/topology/thread_siblings_list").read_bytes() for cpu in allowed}
    except OSError:
        return 1
    return round(len(allowed) / len(cores))


@functools.cache
def count_performance_cores() -> int | None:
    """Count the cores of Apple silicon that are not efficiency cores; None on any other machine."""
    if sys.platform == "darwin":
        with suppress(OSError, ValueError, subprocess.SubprocessError):
            levels = [f"hw.perflevel{level}" for level in range(int(_read_sysctl("hw.nperflevels")))]
            fast = [level for level in levels if _read_sysctl(f"{level}.name") != "Efficiency"]
            return sum(int(_read_sysctl(f"{level}.logicalcpu")) for level in fast) or None
    return None


def _read_sysctl(name: str) -> str:
    command = [shutil.which("sysctl") or "/usr/sbin/sysctl", "-n", name]
    return subprocess.run(command, capture_output=True, check=True, timeout=5, text=True).stdout.strip()


def measure_own_mib() -> float:
    """Return the resident memory of this process; on Linux without the pages of files, which processes share."""
    import psutil

    memory = psutil.Process().memory_info()._asdict()
    return float(memory["rss"] - memory.get("shared", 0)) / 2**20


def list_limits() -> dict[str, tuple[int, int]]:
    """List the resource limits that a child inherits."""
    if sys.platform == "win32":
        return {}
    return {name: resource.getrlimit(which) for name, which in vars(resource).items() if name.startswith("RLIMIT_")}


def count_voluntary_switches() -> int | None:
    """Return how often this thread has blocked. Only Linux counts a sleep as such a switch."""
    if sys.platform == "linux" and "RUSAGE_THREAD" in vars(resource):
        return resource.getrusage(resource.RUSAGE_THREAD).ru_nvcsw
    return None


def read_own_clock() -> float:
    """Read a clock that stands still while this thread waits for a core, so that other programs do not affect it.

    Only Linux reports that time. Elsewhere the clock is `time.perf_counter`.
    """
    while True:
        queued = _read_queued_seconds()
        now = time.perf_counter()
        if _read_queued_seconds() == queued:  # else the thread has lost its core between the two readings
            return now - queued


def _read_queued_seconds() -> float:
    with suppress(OSError, IndexError, ValueError), open("/proc/thread-self/schedstat", "rb", buffering=0) as file:
        return int(file.read().split()[1]) / 1e9
    return 0.0


def is_asleep(pid: int) -> bool:
    """Tell whether a process waits. Windows calls every process running, so there its CPU time is sampled."""
    import psutil

    with suppress(psutil.Error):
        if sys.platform == "win32":
            return not psutil.Process(pid).cpu_percent(0.1)
        return psutil.Process(pid).status() == psutil.STATUS_SLEEPING
    return False


def measure_work(pid: int) -> tuple[float, int, int]:
    """Return a process's CPU seconds, and on Linux the bytes that it has read from disk and written there."""
    import psutil

    cpu, read, written = 0.0, 0, 0
    with suppress(psutil.Error):
        process = psutil.Process(pid)
        times = process.cpu_times()
        cpu = times.user + times.system
        if sys.platform == "linux" and hasattr(process, "io_counters"):  # a kernel may be built without them
            disk = process.io_counters()
            read, written = disk.read_bytes, disk.write_bytes
    return cpu, read, written


def measure_pss_mib(pids: Iterable[int]) -> tuple[float, float]:
    """Return the proportional set size of processes, and its part in mapped files; 0 except on Linux."""
    sizes = {"Pss:": 0, "Pss_File:": 0}
    for pid in pids if sys.platform == "linux" else ():
        with suppress(OSError, ValueError):  # it has just ended
            for line in Path(f"/proc/{pid}/smaps_rollup").read_text(encoding="utf-8").splitlines():
                name, *rest = line.split()
                if name in sizes:
                    sizes[name] += int(rest[0])
    return sizes["Pss:"] / 1024, sizes["Pss_File:"] / 1024
