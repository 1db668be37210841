"""Joining a Ray cluster, and what its nodes offer."""

from __future__ import annotations

import importlib
import os
import signal
import socket
import warnings
from collections.abc import Callable
from contextlib import ExitStack, suppress
from dataclasses import dataclass, replace
from pathlib import Path
from typing import Any, TypeVar
from urllib.parse import urlsplit

from slipstream.config.machine import count_usable_cores
from slipstream.config.protection import telemetry
from slipstream.config.values import Json
from slipstream.errors import ConfigError
from slipstream.system.extras import check_extra
from slipstream.system.ray_job import find_ray_job
from slipstream.training.cluster.grant import Grant, Resources, read_grant
from slipstream.training.cluster.placement import HERE

TIMEOUT = 5  # seconds for an address to answer
HIDES_GPUS = "RAY_ACCEL_ENV_VAR_OVERRIDE_ON_ZERO"  # from a task or an actor that has reserved none
FOLLOWS_UV = "RAY_ENABLE_UV_RUN_RUNTIME_ENV"
T = TypeVar("T")
_grant = Grant()  # as Ray's connection, it belongs to the process


@dataclass(frozen=True)
class NodeInfo:
    """A living node with the resources that Ray was told it has.

    Attributes:
        free, free_gpus: those that a call may use.
        granted, granted_gpus: those of them that need no reservation; see `Grant`.
        gpu_bundle: the index of the placement group's bundle that has the free GPUs, or -1.
    """

    id: str
    address: str
    cores: int
    gpus: int
    free: int
    free_gpus: int = 0
    granted: int = 0
    granted_gpus: int = 0
    gpu_bundle: int = -1

    def __str__(self) -> str:
        return f"node {self.address} ({self.id[:8]})"


def connect(address: str) -> None:
    """Join a Ray cluster. No cluster is ever started.

    Raises:
        ConfigError: Ray is not installed, or there is no cluster that this machine can join.
    """
    global _grant
    check_extra("cluster")
    telemetry.opt_out()
    os.environ.setdefault(HIDES_GPUS, "0")
    try:
        import ray
    except ImportError as e:
        raise ConfigError(f"cluster: {e}. Install it with: pip install 'slipstream-rl[cluster]'") from None
    warnings.filterwarnings("ignore", "More than 10MB of messages", module="ray")  # the weights, through Ray Client
    if not ray.is_initialized():
        if address == "auto" and os.environ.get("RAY_ADDRESS") == "local":
            raise ConfigError("cluster: RAY_ADDRESS=local names no running cluster; unset it, or give HOST:PORT")
        if address != "auto":
            _check_reachable(address)
        if address != "auto" and "://" not in address and not _lacks_token():
            _check_membership(address)
        try:
            _start_driver(address)
        except (ConnectionError, RuntimeError, ValueError, TimeoutError) as e:
            raise ConfigError(explain_refusal(address, e)) from None
    _grant = read_grant()


def explain_refusal(address: str, error: Exception) -> str:
    """Say why Ray has not joined a cluster. Ray Client reports a wrong token as a plain ConnectionError."""
    if type(error).__name__ == "AuthenticationError" or "authentication token" in str(error).lower():
        return (
            f"cluster: the Ray cluster at {address!r} needs its token, and this machine has none or another one. "
            "`ray get-auth-token` prints it on the head node; save it here as ~/.ray/auth_token. For a cluster that "
            "was started with RAY_AUTH_MODE=disabled, set that variable here too"
        )
    hint = "; `ray get-auth-token --generate` and `ray start --head` start one" if address == "auto" else ""
    reason = str(error).strip().partition("\n")[0]
    return f"cluster: no Ray cluster at {address!r}{hint} ({reason})"


def _lacks_token() -> bool:
    """Tell whether Ray wants a token and has none. Its client of the cluster's store then aborts the process."""
    try:
        setup = importlib.import_module("ray._private.authentication.authentication_token_setup")
        setup.ensure_token_if_auth_enabled(create_token_if_missing=False)
    except (ImportError, AttributeError):  # a version without tokens
        return False
    except Exception:  # its type differs between versions; `ray.init` raises it again
        return True
    return False


def get_grant() -> Grant:
    """Return what this process held when it last joined."""
    return _grant


def _start_driver(address: str) -> None:
    """Under `uv run`, Ray would upload the working directory with its secrets, and install packages on the nodes."""
    from unittest.mock import patch  # it imports asyncio, which would slow the start of every run

    import ray

    job = find_ray_job()
    has_uploaded = job is not None and job.has_working_dir
    on_sigterm = signal.getsignal(signal.SIGTERM)
    with ExitStack() as patches:
        if not (has_uploaded or FOLLOWS_UV in os.environ):  # Ray has read the variable on import
            patches.enter_context(patch(f"ray._private.ray_constants.{FOLLOWS_UV}", False, create=True))
        ray.init(address=address, logging_level="ERROR", log_to_driver=False)
    with suppress(ValueError, TypeError):  # outside the main thread, Ray has not replaced the program's handler either
        signal.signal(signal.SIGTERM, on_sigterm)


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


def call_on_cluster(function: Callable[[], T]) -> T:
    """Call a function that needs a node: here, or in a task for a client. A nested one needs no Slipstream there."""
    import ray

    if not ray.util.client.ray.is_connected():
        return function()
    result: T = ray.get(ray.remote(function).options(num_cpus=0).remote())
    return result


def list_nodes() -> list[NodeInfo]:
    """The living nodes of the cluster that this process has joined."""
    import ray

    def read_available_resources() -> Any:  # Ray's dictionaries
        return importlib.import_module("ray._private.state").available_resources_per_node()

    available = call_on_cluster(read_available_resources)
    return [_describe_node(node, available.get(node["NodeID"], {})) for node in ray.nodes() if node["Alive"]]


def _describe_node(node: Json, available: Resources) -> NodeInfo:
    name = node["NodeID"]
    cores = int(node["Resources"].get("CPU", 0))
    unreserved = {} if _grant.is_confined else available
    granted = _grant.count("CPU", name, available)
    in_bundle, bundle = _grant.find_gpu_bundle(available)
    free_gpus = int(unreserved.get("GPU", 0))
    return NodeInfo(
        name,
        node["NodeManagerAddress"],
        cores=cores,
        gpus=int(node["Resources"].get("GPU", 0)),
        free=min(cores, granted + int(unreserved.get("CPU", 0))),  # a task that waits lends its CPUs to the cluster
        free_gpus=max(free_gpus, in_bundle),
        granted=granted,
        granted_gpus=_grant.count("GPU", name, available),
        gpu_bundle=bundle if in_bundle and in_bundle >= free_gpus else -1,
    )


def describe_runtime_env(gpus: float) -> Json:
    """Return the `runtime_env` of a task or an actor. A simulator may render on a GPU that no worker has reserved."""
    variables = {HIDES_GPUS: os.environ.get(HIDES_GPUS, "0")}
    if not gpus and variables[HIDES_GPUS] == "0":
        variables["RAY_EXPERIMENTAL_NOSET_CUDA_VISIBLE_DEVICES"] = "1"  # for older versions of Ray
    return {"env_vars": variables}


def start_actor(kind: type, node: NodeInfo, cores: int, gpus: int, **options: object) -> Any:  # Ray's handle
    """Start an actor on a node. Until it is killed, it holds those of the resources that are not granted already."""
    import ray
    from ray.util.scheduling_strategies import NodeAffinitySchedulingStrategy, PlacementGroupSchedulingStrategy

    options |= {"num_cpus": max(0, cores - node.granted), "num_gpus": gpus, "runtime_env": describe_runtime_env(gpus)}
    options["scheduling_strategy"] = NodeAffinitySchedulingStrategy(node.id, soft=False)
    if gpus and node.gpu_bundle >= 0:  # Ray shows a GPU only to the actor that holds it
        options["scheduling_strategy"] = PlacementGroupSchedulingStrategy(_grant.group, node.gpu_bundle)
        options["num_cpus"] = 0
    remote: Any = ray.remote(kind)
    return remote.options(max_restarts=0, enable_task_events=False, **options).remote()


def list_usable_nodes(gpus: int = 0) -> dict[str, NodeInfo]:
    """List this machine as `HERE`, and the other nodes with at least `gpus` free GPUs by their ids."""
    import ray

    here = None if ray.util.client.ray.is_connected() else ray.get_runtime_context().get_node_id()
    alive = list_nodes()
    cores = count_usable_cores()
    client = NodeInfo("", "", cores, gpus=0, free=cores, granted=cores)
    own = next((node for node in alive if node.id == here), client)
    if own.gpus >= gpus > own.free_gpus + own.granted_gpus:  # other jobs have them
        own = replace(own, free=0, granted=0)
    return {HERE: own} | {node.id: node for node in alive if node.id != here and node.cores and node.free_gpus >= gpus}


def count_node_cores() -> dict[str, int]:
    """Count the free CPUs of each of `list_usable_nodes`."""
    return {name: node.free for name, node in list_usable_nodes().items()}
