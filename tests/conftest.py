"""Settings of the whole suite. pytest puts this folder on the path, so tests can `import helpers`."""

from __future__ import annotations

import gc
import os

import pytest
import torch
from hypothesis import HealthCheck, settings

from slipstream.config import telemetry

os.environ.update(telemetry.OFF)
gc.set_threshold(50_000, 20, 100)  # thousands of tests are collected, and none of them is garbage
torch.set_num_threads(1)
os.environ.setdefault("SLIPSTREAM_STANDBY", "60")  # one process imports torch, and is there for all tests

settings.register_profile(
    "suite",
    deadline=None,
    derandomize=True,  # the same examples every time: a failure is a change, not luck
    database=None,
    max_examples=30,
    suppress_health_check=[HealthCheck.too_slow, HealthCheck.function_scoped_fixture],
)
settings.load_profile("suite")


def pytest_collection_modifyitems(items: list[pytest.Item]) -> None:
    """Ray's tests first and in one process: at the end the others would wait for them, and two Rays for each other."""
    items.sort(key=lambda item: item.path.name not in ("test_cluster.py", "test_federated.py"))


@pytest.hookimpl(tryfirst=True)
def pytest_pyfunc_call() -> None:
    """A run starts at once where its workers would inherit what those of others did: not the name of a test."""
    for name in ("PYTEST_CURRENT_TEST", "PYTEST_XDIST_WORKER"):
        os.environ.pop(name, None)
