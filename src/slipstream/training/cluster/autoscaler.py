"""Asks a cluster's autoscaler for nodes, and waits for them.

The demand consists of placement groups. Those of several jobs add up, and Ray drops them when their job dies.
`request_resources` is one value for the whole cluster: it would replace another job's, and outlast a killed one.
"""

from __future__ import annotations

import importlib
import json
import sys
import time
from contextlib import closing
from typing import Any, NamedTuple

from slipstream.planning.allotment import Span, allot_span
from slipstream.training.cluster import connection
from slipstream.training.cluster.placement import HERE

POLL_SECONDS = 0.5
RELEASE_SECONDS = 5.0


class Patience(NamedTuple):
    """A wait ends after this span of the call's time limit, or when no node has been starting for so long."""

    span: Span
    idle_seconds: float


FOR_ANY = Patience(Span.ANY_NODE, 60.0)
FOR_MORE = Patience(Span.MORE_NODES, 15.0)  # an autoscaler decides every 5 s


class Autoscaler(NamedTuple):
    """What Ray's autoscaler has last reported."""

    can_add_nodes: bool
    is_adding_nodes: bool


def read_autoscaler() -> Autoscaler:
    """Read the report of either version of the autoscaler. A cluster of `ray start` has one that only watches.

    That one names the type of each node `node_ID`, and its nodes are no cloud instances.
    """

    def read_report() -> tuple[bool, bool]:
        import ray

        if importlib.import_module("ray.autoscaler.v2.utils").is_autoscaler_v2():
            sdk = importlib.import_module("ray.autoscaler.v2.sdk")
            status = sdk.get_cluster_status(ray.get_runtime_context().gcs_address)
            nodes = [*status.active_nodes, *status.idle_nodes]
            is_managed = any(node.instance_id or not node.ray_node_type_name.startswith("node_") for node in nodes)
            return is_managed, bool(status.pending_launches or status.pending_nodes)
        stored = importlib.import_module("ray.experimental.internal_kv")._internal_kv_get("__autoscaling_status")
        report = json.loads(stored)["autoscaler_report"]
        kinds = [*report["active_nodes"], *(report["idle_nodes"] or ())]
        is_managed = any(not kind.startswith("node_") for kind in kinds)
        return is_managed, bool(report["pending_launches"] or report["pending_nodes"])

    try:
        return Autoscaler(*connection.call_on_cluster(read_report))
    except Exception:  # no autoscaler has reported, or Ray has changed this private API
        return Autoscaler(False, False)


class Demand:
    """CPUs that a call waits for. With `gpus`, it asks for one node at a time that has so many."""

    def __init__(self, gpus: int) -> None:
        self.gpus = gpus
        self.groups: list[Any] = []  # Ray's handles

    def ask(self, cores: int) -> None:
        """Set the number of CPUs. Free ones count towards it, and are held."""
        import ray

        bundle: dict[str, float] = {"CPU": 1, "GPU": self.gpus} if self.gpus else {"CPU": 1}
        count = max(0, min(cores, 1) if self.gpus else cores)
        while len(self.groups) < count:
            self.groups.append(ray.util.placement_group([bundle]))
        while len(self.groups) > count:
            ray.util.remove_placement_group(self.groups.pop())

    def list_met(self) -> list[str]:
        """List the node of each CPU that has been found."""
        import ray

        ids = [group.id.hex() for group in self.groups]

        def read_nodes() -> list[str]:
            table = ray.util.placement_group_table()
            return [table[key]["bundles_to_node_id"][0] for key in ids if table[key]["state"] == "CREATED"]

        return connection.call_on_cluster(read_nodes) if ids else []

    def close(self) -> None:
        """Withdraw the demand, and wait until Ray reports the CPUs that it has held as free."""
        held = self.list_met()
        self.ask(0)  # the last groups first, or they would take the CPUs of the first
        deadline = time.monotonic() + RELEASE_SECONDS
        while held and time.monotonic() < deadline:
            if all(node.free - node.granted >= held.count(node.id) for node in connection.list_nodes()):
                return
            time.sleep(POLL_SECONDS / 10)


def grow_cluster(workers: int, gpus: int, time_limit: float) -> None:
    """Have an autoscaler provide a CPU for each worker, or without their number one node besides this machine."""
    nodes = connection.list_usable_nodes(gpus)
    here = nodes[HERE]
    free = sum(node.free for node in nodes.values())
    wanted = workers or here.free + 1
    if free >= wanted or not may_grow():
        return
    ours = sum(node.granted for node in nodes.values())
    asked = f"{wanted - free} more" if workers else "a node"
    print(f"cluster: {free} CPUs are free; waiting for the autoscaler to add {asked}", file=sys.stderr, flush=True)
    begun = active_at = time.monotonic()
    with closing(Demand(gpus)) as demand:
        demand.ask(wanted - ours)
        while len(met := demand.list_met()) < len(demand.groups):
            now = time.monotonic()
            if read_autoscaler().is_adding_nodes:
                active_at = now
            patience = FOR_MORE if free or met else FOR_ANY
            is_late = now - begun > allot_span(patience.span, time_limit)
            if is_late or now - active_at > patience.idle_seconds:
                return
            time.sleep(POLL_SECONDS)


def may_grow() -> bool:
    """Tell whether new nodes could serve this process. A cluster without any CPU is of no use unless it grows."""
    if connection.get_grant().is_confined:
        return False
    return read_autoscaler().can_add_nodes or not any(node.cores for node in connection.list_nodes())


def explain_shortage() -> str:
    """Say why no node is usable."""
    nodes = connection.list_nodes()
    if connection.get_grant().is_confined:
        return "the placement group of this task has no unused CPU"
    if any(node.cores for node in nodes):
        cause = "the cluster is busy: other jobs have reserved all its CPUs"
    else:
        cause = "the cluster has no node with CPUs"
    if may_grow():
        cause += ", and its autoscaler has added no node in time"
    return f"{cause}, as `ray status` shows"
