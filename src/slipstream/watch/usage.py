"""A run's use of RAM, CPUs, disk and GPUs. Any value may be missing; none ever stops training."""

from __future__ import annotations

import os
import re
import threading
import time
from collections.abc import Callable, Iterable, Iterator, Mapping
from contextlib import contextmanager, suppress

import psutil

from slipstream.config.values import Json
from slipstream.system.resources import measure_pss_mib, measure_work

MIB = 2**20
CARD_MEMORY = re.compile(r"gpu(\d+)_memory_mib")  # the metric of each card
PEAK_SECONDS = 0.02  # between two looks at the resident sizes
PEAK_CHANGE = 0.03  # of their sum, after which the PSS is measured again
PAUSE_FACTOR = 50  # times the cost of a look that has found no new peak
Pids = Mapping[int, int | None]  # processes of a run: whose seat each has; None: a launcher


def measure_total_pss_mib(pids: Iterable[int]) -> float | None:
    """Proportional set size of processes in MiB (shared pages counted once), or None where unknown."""
    return measure_pss_mib(pids)[0] or _measure_rss_mib(pids)


def _measure_rss_mib(pids: Iterable[int]) -> float | None:
    total = 0
    for pid in pids:
        with suppress(psutil.Error):
            total += psutil.Process(pid).memory_info().rss
    return total / MIB if total else None


class ResourceUsage:
    """The resource usage of a run's processes: parent, launcher, workers, and learner or servers."""

    def __init__(self, actors: int = 0, hubs: tuple[str, ...] = (), device: str = "cpu") -> None:
        """`actors` is the number of workers, and `hubs` names the kinds of the later processes, such as "learner"."""
        self.actors = actors
        self.hubs = dict(enumerate(hubs, actors))
        self.peak = 0.0
        self.groups: dict[str, float] = {}  # MiB of each group of processes
        self.files = 0.0  # MiB of them in mapped files
        self.last: tuple[float, dict[int, tuple[float, int, int]]] | None = None
        self.gpus = Gpus() if device.startswith("cuda") else None

    def measure_memory(self, pids: Pids) -> float | None:
        """PSS of this process and `pids` now; keeps the peak, and the fraction of each group."""
        groups: dict[str, list[int]] = {"parent": [os.getpid()]}
        for pid, seat in pids.items():
            name = "parent" if seat is None else self.hubs.get(seat, "workers")
            groups.setdefault(name, []).append(pid)
        measured = {name: measure_pss_mib(members) for name, members in groups.items()}
        sizes = {name: mib or _measure_rss_mib(groups[name]) for name, (mib, _) in measured.items()}
        self.groups = {name: mib for name, mib in sizes.items() if mib is not None}
        self.files = sum(files for _, files in measured.values())
        now = sum(self.groups.values())
        self.peak = max(self.peak, now)
        return now or None

    @contextmanager
    def follow_peak(self, list_pids: Callable[[], Pids]) -> Iterator[None]:
        """Keep the peak in a thread, as memory is highest just when the caller is busy, such as with a checkpoint."""
        is_over = threading.Event()
        thread = threading.Thread(target=self._sample, args=(list_pids, is_over), name="slipstream-memory", daemon=True)
        thread.start()
        try:
            yield
        finally:
            is_over.set()
            thread.join()

    def _sample(self, list_pids: Callable[[], Pids], is_over: threading.Event) -> None:
        """The PSS takes 10 ms for a process with PyTorch, so the cheap resident size tells when to measure it."""
        measured = pause = 0.0
        while not is_over.wait(max(PEAK_SECONDS, pause)):
            begun = time.thread_time()
            peak = self.peak
            with suppress(RuntimeError):  # the caller has just changed its processes
                pids = [os.getpid(), *list_pids()]
                resident = _measure_rss_mib(pids) or 0.0
                if abs(resident - measured) > PEAK_CHANGE * measured:
                    measured = resident
                    self.peak = max(measure_total_pss_mib(pids) or 0.0, self.peak)
            pause = 0.0 if self.peak > peak else PAUSE_FACTOR * (time.thread_time() - begun)

    def poll(self, pids: Pids) -> Json:
        """Return the latest memory measurement, and from the second call on the usage since the previous one."""
        out: Json = {"memory_mib": sum(self.groups.values()) if self.groups else float("nan")}
        out |= {f"memory_{name}_mib": mib for name, mib in self.groups.items()}
        out["mapped_files_mib"] = self.files
        now, spent = time.monotonic(), {pid: measure_work(pid) for pid in [os.getpid(), *pids]}
        before, self.last = self.last, (now, spent)
        if before is not None and now > before[0]:
            seconds = now - before[0]
            delta = {
                pid: [(a - b) / seconds for a, b in zip(s, before[1].get(pid, (0.0, 0, 0)), strict=True)]
                for pid, s in spent.items()
            }
            busy, read, written = (sum(d[i] for d in delta.values()) for i in range(3))
            out |= {"cores_busy": busy, "disk_read_per_second": read, "disk_written_per_second": written}
            of_seats = {seat: delta[pid][0] for pid, seat in pids.items() if seat is not None}
            if of_seats:  # threads share one process
                out["worker_cores"] = [of_seats.get(i, 0.0) for i in range(self.actors)]
            for seat in self.hubs.keys() & of_seats.keys():
                name = f"{self.hubs[seat]}_cores"  # of all learners together
                out[name] = out.get(name, 0.0) + of_seats[seat]
        return out if self.gpus is None else out | self.gpus.poll()


class Gpus:
    """The machine's NVIDIA cards, through NVML: without the package, its driver or a card there are no figures."""

    def __init__(self) -> None:
        self.count = 0
        try:
            import pynvml
        except ImportError:
            return
        self.nvml = pynvml
        with suppress(pynvml.NVMLError):
            pynvml.nvmlInit()
            self.count = pynvml.nvmlDeviceGetCount()

    def poll(self) -> dict[str, float]:
        """Return the memory that is used on each card, also by others. They are numbered as by `nvidia-smi`."""
        out: dict[str, float] = {}
        for index in range(self.count):
            with suppress(self.nvml.NVMLError):
                handle = self.nvml.nvmlDeviceGetHandleByIndex(index)
                out[f"gpu{index}_memory_mib"] = self.nvml.nvmlDeviceGetMemoryInfo(handle).used / MIB
        return out
