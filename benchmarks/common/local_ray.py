"""Keeps the head of a Ray cluster, which a benchmark or a test starts, from calling any other machine."""

from __future__ import annotations

import os
import tempfile
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path
from unittest import mock


@contextmanager
def keep_ray_local() -> Iterator[None]:
    """Give the processes that start meanwhile a home folder whose cluster file spares Ray its cloud detection."""
    with tempfile.TemporaryDirectory(prefix="ray-home-") as home:
        Path(home, "ray_bootstrap_config.yaml").write_text("provider: {type: local}\n", encoding="utf-8")
        variables = {
            "HOME": home,
            "USERPROFILE": home,
            "RAY_ENABLE_WINDOWS_OR_OSX_CLUSTER": "0",  # it listens on loopback
            "RAY_USAGE_STATS_ENABLED": "0",
            "RAY_USAGE_STATS_REPORT_URL": "none",  # a head reports once that it reports nothing; this is no address
        }
        with mock.patch.dict(os.environ, variables):
            yield
