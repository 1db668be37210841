"""Keeps track of the nodes of all jobs of a call, and places new ones."""

from __future__ import annotations

import threading
from collections import Counter

from slipstream.processes.simulator_pool import SimulatorPool
from slipstream.training.cluster.placement import assign_workers_to_nodes, choose_node
from slipstream.training.cluster.reservation import Reservation


class Seating:
    """A borrower that is alone has each worker on its home node, which has the open simulator of that `env_index`.

    Attributes:
        jobs: the node of each running job, by the number of its borrower and its index.
        cores: of the nodes for which the `homes` were chosen.
    """

    def __init__(self, reservation: Reservation, local: SimulatorPool) -> None:
        self.reservation = reservation
        self.local = local
        self.lock = threading.RLock()
        self.jobs: dict[tuple[int, int], str] = {}
        self.homes: dict[int, str] = {}
        self.cores: dict[str, int] = {}

    def place_job(self, borrower: int, index: int, workers: int) -> str:
        """Choose the node of one among so many workers, and note it."""
        with self.lock:
            if self._is_alone(borrower):
                self._update_homes(workers)
                node = self.homes[index]
            else:
                node = choose_node(self.reservation.count_node_cores(), Counter(self.jobs.values()))
            self.jobs[borrower, index] = node
            return node

    def list_first_workers(self, workers: int) -> dict[int, str]:
        """List the first of so many workers on each node, with that node's name for messages."""
        with self.lock:
            self._update_homes(workers)
            first = {self.homes[index]: index for index in reversed(range(workers))}
        links = self.reservation.links
        return {index: str(links[node].node) if node in links else "this machine" for node, index in first.items()}

    def remove_job(self, borrower: int, index: int) -> None:
        """Note the end of a job."""
        with self.lock:
            self.jobs.pop((borrower, index), None)

    def list_jobs_to_move(self, borrower: int) -> list[int]:
        """List the workers that share cores although their home is elsewhere, as after a node has joined."""
        with self.lock:
            if not self._is_alone(borrower):
                return []
            self._update_homes(0)
            load = Counter(self.jobs.values())
            crowded = {index: node for (_, index), node in self.jobs.items() if load[node] > self.cores.get(node, 0)}
            return [index for index, node in crowded.items() if self.homes.get(index, node) != node]

    def close_idle_hosts(self) -> None:
        """Close the simulators that no job uses, on all nodes."""
        links = [link for link in self.reservation.links.values() if link.is_ready]
        for link in links:
            link.close_idle_hosts()
        self.local.close_idle_hosts()
        for link in links:
            link.await_commands()

    def _is_alone(self, borrower: int) -> bool:
        return all(number == borrower for number, _ in self.jobs)

    def _update_homes(self, workers: int) -> None:
        cores = self.reservation.count_node_cores()
        if cores == self.cores and workers <= len(self.homes):
            return
        before = self.homes
        self.cores = cores
        self.homes = assign_workers_to_nodes(max(workers, len(before)), cores, before)
        if any(node in cores and self.homes[index] != node for index, node in before.items()):
            self.close_idle_hosts()  # or an `env_index` would be open twice
