"""What a run's processes use, and what is measured of each worker."""

from __future__ import annotations

import subprocess
import sys
import time
from pathlib import Path
from types import SimpleNamespace
from typing import Any

import numpy as np
import pytest
from helpers import open_store

from slipstream.store.counters import Counter
from slipstream.store.layout import Layout
from slipstream.watch.metrics import Meter
from slipstream.watch.tensorboard import select_scalars
from slipstream.watch.usage import ResourceUsage


def test_each_process_is_told_apart(tmp_path: Path) -> None:
    """One worker computes and writes a file, another sleeps with 70 MB, the learner with 35 MB."""
    busy = "open(sys.argv[1], 'wb').write(bytes(1 << 22)); os.sync()\nwhile True: pass"
    programs = [busy, *(f"x = b'1' * {size}; time.sleep(99)" for size in (70_000_000, 35_000_000))]
    started = [
        subprocess.Popen([sys.executable, "-c", f"import os, sys, time\n{p}", str(tmp_path / "f")]) for p in programs
    ]
    try:
        usage, pids = ResourceUsage(2, ("learner",)), {p.pid: seat for seat, p in enumerate(started)}
        assert "cores_busy" not in usage.poll(pids)  # nothing to compare with
        deadline, cores = time.monotonic() + 60, [0.0, 0.0]
        # all have begun, and what only sleeps has done so for a while
        while not (
            cores[0] > 0
            and cores[1] < max(0.1, cores[0])
            and usage.groups.get("workers", 0) > 60
            and usage.groups.get("learner", 0) > 30
        ):
            assert time.monotonic() < deadline, (cores, usage.groups)
            time.sleep(0.2)
            total = usage.measure_memory(pids)
            found = usage.poll(pids)
            cores = found["worker_cores"]
    finally:
        for p in started:
            p.kill()
            p.wait()
    assert found["learner_cores"] <= found["cores_busy"]
    assert found["memory_mib"] == total == pytest.approx(sum(usage.groups.values()))
    assert set(usage.groups) == {"parent", "workers", "learner"}
    assert usage.peak >= total
    assert 0 < found["mapped_files_mib"] < total
    assert found["disk_written_per_second"] >= 0


class NvmlError(Exception):
    pass


def nvml(**calls: Any) -> Any:
    """A stand-in for the driver's library with two GPUs, as there is none here."""
    there = {
        "nvmlInit": lambda: None,
        "nvmlDeviceGetCount": lambda: 2,
        "nvmlDeviceGetHandleByIndex": lambda i: i,
        "NVMLError": NvmlError,
        "nvmlDeviceGetMemoryInfo": lambda i: SimpleNamespace(used=(i + 1) << 30),
    }
    return SimpleNamespace(**{**there, **calls})


def test_gpus_are_there_or_not(monkeypatch: pytest.MonkeyPatch) -> None:
    """No package, no driver, or a value that a GPU does not tell: no figure, and no error."""

    def refuse(index: int = 0) -> int:
        if index == 0:
            raise NvmlError("not supported")
        return index

    def seen(library: Any, device: str = "cuda:1") -> dict[str, float]:
        monkeypatch.setitem(sys.modules, "pynvml", library)
        return {name: value for name, value in ResourceUsage(device=device).poll({}).items() if "gpu" in name}

    assert seen(nvml()) == {"gpu0_memory_mib": 1024.0, "gpu1_memory_mib": 2048.0}
    assert seen(nvml(nvmlDeviceGetHandleByIndex=refuse)) == {"gpu1_memory_mib": 2048.0}
    assert seen(nvml(nvmlInit=refuse)) == {}
    assert seen(None) == {}  # what an import that fails looks like
    assert seen(nvml(), "cpu") == seen(nvml(), "mps") == {}
    with pytest.raises(AttributeError):  # a fault of ours is not hidden
        seen(nvml(nvmlDeviceGetMemoryInfo=lambda i: None))


def test_tensorboard_has_the_memory_of_each_card() -> None:
    assert select_scalars({"gpu11_memory_mib": 5, "gpu_memory_mib": 2}) == {
        "machine/gpu11_memory_mib": 5,
        "machine/gpu_memory_mib": 2,
    }


def test_returns_and_losses_of_each_worker(tmp_path: Path) -> None:
    with open_store(tmp_path, Layout(16, (("step", 1),), 0, 3), np.zeros(16, np.float32)) as s:
        meter = Meter(s, 100)
        for worker, totals in ((0, [1.0, 3.0]), (2, [8.0])):
            for i, total in enumerate(totals):
                s.rings[worker, i, :6] = total, 5, 10, time.perf_counter(), 0, float("nan")
            s.rows[worker, Counter.EPISODE_HEAD] = len(totals)
        s.rows[1, [Counter.LEARNED, Counter.LOSS]] = 4, 2.0
        s.rows[:, Counter.T_ENVIRONMENT] = 1e9
        meter.episodes.poll(s, None)
        found = meter.poll()
        assert found["worker_returns"] == [2.0, None, 8.0]
        assert found["worker_losses"] == [None, 0.5, None]
        assert found["environment_share"] > 1
        assert meter.poll()["worker_returns"] == found["worker_returns"]
        meter.end_interval()
        assert meter.poll()["worker_returns"] == [None, None, None]


def test_the_peak_is_seen_while_the_caller_is_busy() -> None:
    usage = ResourceUsage()
    before = usage.measure_memory({})
    deadline = time.monotonic() + 60
    with usage.follow_peak(dict):
        held = np.ones(200 * 2**20, np.uint8)
        while usage.peak < before + 150 and time.monotonic() < deadline:
            time.sleep(0.01)
        del held
    assert usage.peak >= before + 150
