"""Starts the Ray head of a simulated federation so that it contacts no other host.

Even with its usage statistics off, a head asks the metadata addresses of three clouds unless its home folder has a
cluster file, and it reports once that it reports nothing.
"""

from __future__ import annotations

import logging
import os
import sys
import tempfile
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path
from unittest.mock import patch

HOMES = ("HOME", "USERPROFILE")


@contextmanager
def prepare_head() -> Iterator[dict[str, str]]:
    """Yield the variables of a head's processes. Their home folder must last as long as the head."""
    with tempfile.TemporaryDirectory(prefix="ray-home-", ignore_cleanup_errors=True) as home:
        Path(home, "ray_bootstrap_config.yaml").write_text("provider: {type: local}\n", encoding="utf-8")
        yield dict.fromkeys(HOMES, home) | {
            "RAY_ENABLE_WINDOWS_OR_OSX_CLUSTER": "0",  # it listens on loopback
            "RAY_USAGE_STATS_ENABLED": "0",
            "RAY_USAGE_STATS_REPORT_URL": "none",  # this is no address
        }


@contextmanager
def run_local_ray(cores: int) -> Iterator[None]:
    """Run a head, unless the user has joined one. The user's code keeps its own home folder, here and in workers."""
    import ray

    if ray.is_initialized():
        yield
        return
    path = {"PYTHONPATH": os.pathsep.join(sys.path)}  # it may have the packages in the user's home folder
    of_workers = path | dict.fromkeys(HOMES, os.path.expanduser("~"))
    # This process has read RAY_ENABLE_WINDOWS_OR_OSX_CLUSTER on import.
    on_loopback = patch("ray._private.ray_constants.ENABLE_RAY_CLUSTER", False, create=True)
    with prepare_head() as of_head, on_loopback:
        with patch.dict(os.environ, of_head | path):
            ray.init(
                address="local",
                num_cpus=cores,
                include_dashboard=False,
                logging_level=logging.ERROR,
                log_to_driver=False,
                runtime_env={"env_vars": of_workers},
                _node_ip_address="127.0.0.1",
            )
        try:
            yield
        finally:
            ray.shutdown()
