"""Joining a Ray cluster, and what its nodes offer."""

from __future__ import annotations

import importlib
import os
import socket
import warnings
from dataclasses import dataclass
from pathlib import Path
from typing import Any
from urllib.parse import urlsplit

from slipstream.config import telemetry
from slipstream.config.machine import count_usable_cores
from slipstream.config.run import Run
from slipstream.errors import ConfigError
from slipstream.system.extras import check_extra
from slipstream.training.cluster.placement import HERE

TIMEOUT = 5  # seconds for an address to answer


@dataclass(frozen=True)
class NodeInfo:
    """A living node with the resources that Ray was told it has, and the CPUs that nobody has reserved."""

    id: str
    address: str
    cores: int
    gpus: int
    free: int

    def __str__(self) -> str:
        return f"node {self.address} ({self.id[:8]})"


def connect(address: str, gpus: int = 0) -> int:
    """Join a Ray cluster; return its free CPUs, as in `count_node_cores`.

    Raises:
        ConfigError: Ray is not installed, or there is no cluster that this machine can join.
    """
    check_extra("cluster")
    telemetry.opt_out()
    os.environ.setdefault("RAY_ACCEL_ENV_VAR_OVERRIDE_ON_ZERO", "0")
    try:
        import ray
    except ImportError as e:
        raise ConfigError(f"cluster: {e}. Install it with: pip install 'slipstream-rl[cluster]'") from None
    warnings.filterwarnings("ignore", "More than 10MB of messages", module="ray")  # the weights, through Ray Client
    if not ray.is_initialized():
        if address != "auto":
            _check_reachable(address)
        if address != "auto" and "://" not in address:
            _check_membership(address)
        try:
            ray.init(address=address, logging_level="ERROR", log_to_driver=False)
        except (ConnectionError, RuntimeError, ValueError, TimeoutError) as e:
            hint = "; `ray start --head` starts one" if address == "auto" else ""
            reason = str(e).strip().partition("\n")[0]
            raise ConfigError(f"cluster: no Ray cluster at {address!r}{hint} ({reason})") from None
    return sum(count_node_cores(gpus).values())


def _check_reachable(address: str) -> None:
    """Reject an address at which no process listens: Ray itself tries for minutes."""
    try:
        place = urlsplit(address if "://" in address else f"ray://{address}")
        if place.hostname is None or place.port is None:
            raise ValueError("it is not HOST:PORT, ray://HOST:PORT or auto")
        socket.create_connection((place.hostname, place.port), timeout=TIMEOUT).close()
    except (OSError, ValueError) as e:
        raise ConfigError(f"cluster: no Ray cluster at {address!r}: {e}") from None


def _check_membership(address: str) -> None:
    """Reject HOST:PORT on a machine that is no node: Ray needs a local raylet for it, and waits a minute for one."""
    try:
        raylet = importlib.import_module("ray._raylet")  # the public API lists nodes only after joining
        members = raylet.GcsClient(address=address).get_all_node_info(timeout=TIMEOUT).values()
        sockets = [node.raylet_socket_name for node in members if node.state == node.ALIVE]
    except Exception:  # another version of Ray, or another service: `ray.init` decides
        return
    if not any(Path(name).exists() for name in sockets):
        host = address.rpartition(":")[0]
        raise ConfigError(
            f"cluster: this machine is not a node of the Ray cluster at {address!r}. Use --cluster ray://{host}:10001, "
            f"or join it first: ray start --address={address}"
        )


def list_nodes() -> list[NodeInfo]:
    """The living nodes of the cluster that this process has joined."""
    import ray

    def read_free_resources() -> Any:  # Ray's dictionaries
        return importlib.import_module("ray._private.state").available_resources_per_node()

    if ray.util.client.ray.is_connected():
        free = ray.get(ray.remote(read_free_resources).options(num_cpus=0).remote())
    else:
        free = read_free_resources()
    return [
        NodeInfo(
            node["NodeID"],
            node["NodeManagerAddress"],
            cores=int(node["Resources"].get("CPU", 0)),
            gpus=int(node["Resources"].get("GPU", 0)),
            free=int(free.get(node["NodeID"], {}).get("CPU", 0)),
        )
        for node in ray.nodes()
        if node["Alive"]
    ]


def start_actor(kind: type, node: NodeInfo, **options: object) -> Any:  # Ray's handle
    """Start an actor on a node, which holds its resources until it is killed."""
    import ray
    from ray.util.scheduling_strategies import NodeAffinitySchedulingStrategy

    place = NodeAffinitySchedulingStrategy(node.id, soft=False)
    remote: Any = ray.remote(kind)
    return remote.options(scheduling_strategy=place, max_restarts=0, enable_task_events=False, **options).remote()


def count_required_gpus(run: Run) -> int:
    """GPUs that a node must show to the workers of a run: `cuda:1` needs two. Actors of a learner need none."""
    return 0 if run.device == "cpu" or run.processes.has_learner else int(run.device.partition(":")[2] or 0) + 1


def list_usable_nodes(gpus: int = 0) -> dict[str, NodeInfo]:
    """List this machine as `HERE`, and the other nodes with at least `gpus` GPUs by their ids."""
    import ray

    here = None if ray.util.client.ray.is_connected() else ray.get_runtime_context().get_node_id()
    alive = list_nodes()
    client = NodeInfo("", "", count_usable_cores(), 0, count_usable_cores())
    own = next((node for node in alive if node.id == here), client)
    return {HERE: own} | {node.id: node for node in alive if node.id != here and node.cores and node.gpus >= gpus}


def count_node_cores(gpus: int = 0) -> dict[str, int]:
    """Count the free CPUs of each of `list_usable_nodes`."""
    return {name: node.free for name, node in list_usable_nodes(gpus).items()}
