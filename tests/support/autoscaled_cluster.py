"""A Ray cluster with Ray's test autoscaler, in namespaces that have only loopback and end with all their processes.

Ray's `AutoscalingCluster` starts the same head, but calls `ray stop`, which ends every Ray process of the machine.
"""

from __future__ import annotations

import json
import os
import shlex
import subprocess
import sys
import tempfile
import time
from collections.abc import Iterator
from contextlib import contextmanager
from dataclasses import dataclass
from pathlib import Path

import psutil

from slipstream.tools.federate.local_ray import prepare_head

UNSHARE = ["unshare", "--map-root-user", "--net", "--pid", "--mount-proc", "--fork", "--kill-child"]
HEAD_ID = "fffffffffffffffffffffffffffffffffffffffffffffffffff00000"  # which the test autoscaler expects
# Named by its class, as the type `fake_multinode` reads a file that Ray's wheels lack.
PROVIDER = """
import functools
import itertools
from unittest.mock import patch

from ray._private.parameter import RayParams
from ray.autoscaler._private.fake_multi_node.node_provider import FakeMultiNodeProvider


class Provider(FakeMultiNodeProvider):
    numbers = itertools.count()

    def _create_node_with_resources_and_labels(self, *arguments):
        # In the head's cache, a node would replace the working directory of a running job.
        parameters = functools.partial(RayParams, runtime_env_dir_name=f"node-{next(self.numbers)}/runtime_resources")
        with self.lock, patch("ray._private.parameter.RayParams", parameters):
            super()._create_node_with_resources_and_labels(*arguments)
"""
STORE_BYTES = 2**27
START_SECONDS = 240


def can_make_namespaces() -> bool:
    """Tell whether this system lets this user do so."""
    command = f"{shlex.join(UNSHARE)} ip link set lo up"
    return subprocess.run(command, shell=True, capture_output=True, check=False).returncode == 0


@dataclass
class AutoscaledCluster:
    """`pid` is the first process of the namespaces."""

    pid: int
    variables: dict[str, str]

    def run(self, *command: str, cwd: Path, seconds: float = 240) -> subprocess.CompletedProcess[str]:
        """Run a command on the head's machine. Its standard output includes its errors."""
        spaces = ["--user", "--preserve-credentials", "--net", "--pid", "--mount"]
        enter = ["nsenter", f"--target={self.pid}", *spaces, f"--wd={cwd}", "env", f"--chdir={cwd}"]
        output = {"stdout": subprocess.PIPE, "stderr": subprocess.STDOUT}
        return subprocess.run([*enter, *command], env=self.variables, text=True, timeout=seconds, check=False, **output)


def describe_cluster(resources: dict[str, int], max_nodes: int) -> dict[str, object]:
    """Return the autoscaler's configuration, for a head without CPUs."""
    node = {"resources": resources | {"object_store_memory": STORE_BYTES}, "node_config": {}, "max_workers": max_nodes}
    head = {"resources": {"CPU": 0}, "node_config": {}, "max_workers": 0}
    provider = {
        "type": "external",
        "module": "provider.Provider",
        "use_node_id_as_ip": True,
        "disable_node_updaters": True,
    }
    provider |= {"disable_launch_config_check": True, "launch_multiple": True, "head_node_id": HEAD_ID}
    commands = ["initialization", "setup", "head_setup", "worker_setup", "head_start_ray", "worker_start_ray"]
    return {f"{name}_commands": [] for name in commands} | {
        "cluster_name": "test",
        "max_workers": max_nodes,
        "provider": provider,
        "available_node_types": {"ray.head.default": head, "worker": node | {"min_workers": 0}},
        "head_node_type": "ray.head.default",
        "idle_timeout_minutes": 1,
        "upscaling_speed": 1.0,
        "auth": {},
        "docker": {},
        "file_mounts": {},
        "cluster_synced_files": [],
        "file_mounts_sync_continuously": False,
        "rsync_exclude": [],
        "rsync_filter": [],
    }


@contextmanager
def start_autoscaled_cluster(
    resources: dict[str, int], max_nodes: int, version: int = 2
) -> Iterator[AutoscaledCluster]:
    """Start a head that takes Ray Jobs. Its autoscaler of this `version` adds nodes with these resources."""
    # The paths of Ray's sockets must be short.
    with tempfile.TemporaryDirectory(dir="/tmp", ignore_cleanup_errors=True) as room, prepare_head() as local:
        variables = os.environ | local
        variables.pop("PYTHONDONTWRITEBYTECODE", None)  # else each of Ray's many processes compiles its imports
        variables |= {
            "PATH": f"{Path(sys.executable).parent}{os.pathsep}{os.environ['PATH']}",
            "AUTOSCALER_UPDATE_INTERVAL_S": "1",
            "RAY_AUTH_TOKEN": "token-of-a-test",  # new versions start no cluster without one
            "RAY_DASHBOARD_SUBPROCESS_MODULE_WAIT_READY_TIMEOUT": str(START_SECONDS),
            "RAY_FAKE_CLUSTER": "1",
            "RAY_RUNTIME_ENV_WORKING_DIR_CACHE_SIZE_GB": "0",  # as a cache that is full
            "RAY_TMPDIR": room,
            "RAY_enable_autoscaler_v2": str(int(version == 2)),
            "RAY_enable_worker_prestart": "0",
            "RAY_worker_niceness": "0",  # else other tests that work meanwhile starve it
            "SLIPSTREAM_STANDBY": "0",
        }
        Path(room, "cluster.json").write_text(json.dumps(describe_cluster(resources, max_nodes)))
        Path(room, "modules").mkdir()
        Path(room, "modules", "provider.py").write_text(PROVIDER)
        script = (
            f"export PYTHONPATH={room}/modules${{PYTHONPATH:+:$PYTHONPATH}} && "
            "ip link set lo up && mount -t tmpfs none /dev/shm && "
            f"RAY_CLOUD_INSTANCE_ID={HEAD_ID} RAY_OVERRIDE_NODE_ID_FOR_TESTING={HEAD_ID} ray start --head --num-cpus 0 "
            f"--node-ip-address 127.0.0.1 --object-store-memory {STORE_BYTES} --autoscaling-config {room}/cluster.json "
            f"--disable-usage-stats && touch {room}/started && while sleep 1; do :; done"  # the shell reaps orphans
        )
        with Path(room, "log").open("w") as log:
            head = psutil.Popen([*UNSHARE, "sh", "-c", script], env=variables, cwd=room, stdout=log, stderr=log)
        try:
            deadline = time.monotonic() + START_SECONDS
            while not Path(room, "started").exists():
                assert head.poll() is None, Path(room, "log").read_text()
                assert time.monotonic() < deadline, Path(room, "log").read_text()
                time.sleep(0.2)
            yield AutoscaledCluster(head.children()[0].pid, variables)
        finally:
            family = head.children(recursive=True) if head.poll() is None else []
            head.kill()
            psutil.wait_procs([head, *family], timeout=10)
