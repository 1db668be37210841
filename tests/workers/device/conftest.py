"""These tests use a real GPU where there is one, and else the simulated one, which also counts transfers."""

from __future__ import annotations

from collections.abc import Iterator

import pytest
from simulated_gpu import SITE, SimulatedGpu

from slipstream.nets import transfers
from slipstream.nets.device import list_devices
from slipstream.planning.devices import find_gpu

REAL = find_gpu() if len(list_devices()) > 1 else "cpu"


def forget_device() -> None:
    transfers._get_upload_stream.cache_clear()
    transfers._upload_bytes.cache_clear()


@pytest.fixture
def simulated(request: pytest.FixtureRequest, monkeypatch: pytest.MonkeyPatch) -> Iterator[SimulatedGpu]:
    if REAL != "cpu":
        pytest.skip("a process that has a real GPU cannot imitate one")
    gpu = SimulatedGpu(getattr(request, "param", "cuda"))
    gpu.install(monkeypatch.setattr)
    monkeypatch.setenv("SIMULATED_GPU", gpu.device.type)
    monkeypatch.syspath_prepend(SITE)  # workers get sys.path as their PYTHONPATH
    forget_device()
    yield gpu
    gpu.leave()
    forget_device()


@pytest.fixture
def device(request: pytest.FixtureRequest) -> str:
    return REAL if REAL != "cpu" else request.getfixturevalue("simulated").device.type


@pytest.fixture
def tolerance() -> float:
    """Of a relative error against the CPU. A real GPU rounds its products to TF32."""
    return 1e-2 if REAL == "cpu" else 5e-2
