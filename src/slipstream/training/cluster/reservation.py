"""The CPUs that one call holds on a cluster. It drops lost nodes, and takes new ones while it has use for them."""

from __future__ import annotations

import math
import threading
import time
from collections import Counter, deque
from contextlib import suppress
from typing import Any

from slipstream.config.run import Run
from slipstream.errors import ConfigError
from slipstream.planning.allotment import Span, allot_span
from slipstream.planning.time_limits import get_time_limit
from slipstream.processes.simulator_pool import CLOSING_SECONDS
from slipstream.training.cluster.autoscaler import Demand, may_grow
from slipstream.training.cluster.connection import NodeInfo, list_usable_nodes, start_actor
from slipstream.training.cluster.link import Link, Shipment
from slipstream.training.cluster.placement import HERE, assign_workers_to_nodes

POLL_SECONDS, SURVEY_SECONDS = 0.05, 2.0
RETRY_SECONDS = 20.0  # after which a node that was lost is tried again; it doubles
RELEASE_SECONDS = 2.0


def count_wanted_cores(run: Run) -> float:
    """Count the CPUs that a call can use. A race has further trials for any number."""
    if run.time_budget and not (run.waits or run.max_envs or run.exclusive):
        return math.inf
    return run.worker_count


class Reservation:
    """A thread keeps it up to date.

    Attributes:
        links: by the ids of their nodes. The dictionary is replaced, and never changed.
        planned: the CPUs for which the call was planned. An autoscaler is asked for those that it lacks.
        warnings: that the user has yet to see.
    """

    def __init__(self, run: Run, shipment: Shipment) -> None:
        """Reserve CPUs, and wait for their nodes; raises ConfigError if one has other code."""
        self.shipment = shipment
        self.wanted = count_wanted_cores(run)
        self.hubs = len(run.processes.hubs)
        self.gpus = int(run.device.startswith("cuda"))  # of this machine, for the owner of the device
        self.planned = 1 if run.waits else run.worker_count
        self.demand = Demand(gpus=0)
        self.links: dict[str, Link] = {}
        self.own_cores = 0
        self.holder: Any = None  # Ray's handle of the actor that reserves them
        self.warnings: deque[str] = deque()
        self.failures: Counter[str] = Counter()
        self.retry_at: dict[str, float] = {}
        self.closing = threading.Event()
        self.watcher = threading.Thread(target=self._watch_nodes, name="slipstream-nodes", daemon=True)
        try:
            self._reserve_cores()
            self.planned = max(self.planned, self._count_held_cores())
            self._await_nodes(allot_span(Span.NODE_START, get_time_limit(run)))  # a later node joins as a new one does
        except BaseException:
            self.close()
            raise
        self.watcher.start()

    def count_node_cores(self) -> dict[str, int]:
        """Count the cores of each node that takes jobs."""
        return {HERE: self.own_cores} | {name: link.cores for name, link in self.links.items() if link.is_ready}

    def _count_held_cores(self) -> int:
        return self.own_cores + sum(link.cores for link in self.links.values())

    def _reserve_cores(self) -> None:
        missing = self.wanted - self._count_held_cores()
        if missing <= 0:
            return
        nodes = list_usable_nodes()
        held = {*self.links, *([HERE] if self.own_cores else [])}
        now = time.monotonic()
        free = {
            name: node.free for name, node in nodes.items() if name not in held and self.retry_at.get(name, 0) < now
        }
        shares = Counter(assign_workers_to_nodes(int(min(missing, sum(free.values()))), free).values())
        for name, cores in shares.items():
            if name == HERE:
                self._reserve_own_cores(nodes[name], cores)
                continue
            link = Link(nodes[name], cores, self.shipment, self.warnings)
            link.start()
            self.links = self.links | {name: link}

    def _reserve_own_cores(self, node: NodeInfo, cores: int) -> None:
        class SlipstreamReservation:
            """A local class, so that its process imports nothing."""

        self.own_cores = cores
        if node.id:  # a client is no node
            gpus = min(node.free_gpus, max(0, self.gpus - node.granted_gpus))
            self.holder = start_actor(SlipstreamReservation, node, min(node.free, cores + self.hubs), gpus)

    def _await_nodes(self, seconds: float) -> None:
        deadline = time.monotonic() + seconds
        for link in self.links.values():
            while not (link.has_opened or link.failure) and time.monotonic() < deadline:
                time.sleep(POLL_SECONDS)
            if isinstance(link.failure, ConfigError):
                raise ConfigError(str(link.failure))
            if not (link.has_opened or link.failure):
                self.warnings.append(f"{link.node} has not started within {seconds:.0f} s; it is used once it has")

    def _watch_nodes(self) -> None:
        due = time.monotonic() + SURVEY_SECONDS
        while not self.closing.wait(4 * POLL_SECONDS):
            self._drop_failed_links()
            if time.monotonic() > due:
                with suppress(Exception):  # the nodes work on while Ray's head does not answer
                    self._take_new_nodes()
                due = time.monotonic() + SURVEY_SECONDS
        with suppress(Exception):  # the cluster may be gone
            self.demand.ask(0)

    def _take_new_nodes(self) -> None:
        if self.demand.list_met():
            self.demand.close()
        if self.closing.is_set():
            return
        self._reserve_cores()
        missing = self.planned - self._count_held_cores()
        is_starting = not all(link.has_opened for link in self.links.values())  # the demand would take their CPUs
        self.demand.ask(missing if missing > 0 and not is_starting and may_grow() else 0)

    def _drop_failed_links(self) -> None:
        for name, link in self.links.items():
            if link.failure is not None:
                self.warnings.append(link.explain_failure())
                self.retry_at[name] = time.monotonic() + RETRY_SECONDS * 2 ** self.failures[name]
                self.failures[name] += 1
                self.links = {other: kept for other, kept in self.links.items() if other != name}

    def close(self) -> None:
        """Close the simulators of all nodes, and release their CPUs."""
        import ray

        self.closing.set()
        if self.watcher.is_alive():
            self.watcher.join(RELEASE_SECONDS)
        with suppress(Exception):  # the cluster may be gone
            if self.holder is not None:
                ray.kill(self.holder)
        for link in self.links.values():
            link.close()
        deadline = time.monotonic() + CLOSING_SECONDS
        for link in self.links.values():
            link.join(max(0.0, deadline - time.monotonic()))
        with suppress(Exception):
            self._await_release()

    def _await_release(self) -> None:
        """Ray reports free CPUs with a delay, and the program's next call plans by that report."""
        held = self.count_node_cores()
        deadline = time.monotonic() + RELEASE_SECONDS
        while time.monotonic() < deadline:
            if all(node.free >= held.get(name, 0) for name, node in list_usable_nodes().items()):
                return
            time.sleep(POLL_SECONDS)
