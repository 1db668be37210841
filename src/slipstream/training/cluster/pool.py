"""The pool of simulators on a Ray cluster, from which the runs and evaluations of one call borrow."""

from __future__ import annotations

import itertools
from functools import partial
from pathlib import Path

from slipstream.config.run import Run
from slipstream.config.user_code.user_objects import UserObjects
from slipstream.processes.launcher import Launcher
from slipstream.processes.loan import Loan
from slipstream.processes.simulator_pool import SimulatorPool, open_pool
from slipstream.training.cluster.autoscaler import explain_shortage
from slipstream.training.cluster.connection import connect
from slipstream.training.cluster.installation import Installation
from slipstream.training.cluster.jobs import ClusterJobs
from slipstream.training.cluster.link import Shipment
from slipstream.training.cluster.project import Project
from slipstream.training.cluster.relocation import pack
from slipstream.training.cluster.reservation import Reservation
from slipstream.training.cluster.same_steps import confirm_same_steps
from slipstream.training.cluster.seating import Seating
from slipstream.training.cluster.used_data import select_used_data
from slipstream.training.cluster.user_code import list_code_folders
from slipstream.warning import warn


class ClusterPool:
    """See `simulator_pool.OtherNodes`."""

    def __init__(self, local: SimulatorPool, run: Run, objects: UserObjects) -> None:
        connect(run.cluster)
        project = Project(list_code_folders(run, objects), partial(select_used_data, run, objects, local))
        packed = pack(local.sent_once, project.manifest.roots)
        shipment = Shipment(project, Installation.from_run(run, objects), packed, local.processes.has_torch)
        self.reservation = Reservation(run, shipment)
        self.seating = Seating(self.reservation, local)
        self.numbers = itertools.count()
        if not any(self.reservation.count_node_cores().values()):
            self.reservation.warnings.append(f"{explain_shortage()}; the workers run here meanwhile")

    def lend(self, directory: Path, run: Run, loan: Loan) -> ClusterJobs:
        """See `OtherNodes.lend`."""
        return ClusterJobs(directory, self.seating, next(self.numbers), run, loan)

    def count_cores(self) -> int:
        """See `OtherNodes.count_cores`."""
        return max(1, sum(self.reservation.count_node_cores().values()))

    def count_losses(self) -> int:
        """See `OtherNodes.count_losses`."""
        links = self.reservation.links.values()
        return self.reservation.failures.total() + sum(link.failure is not None for link in links)

    def gather_folder(self, folder: Path) -> None:
        """See `OtherNodes.gather_folder`."""
        if str(folder) not in self.reservation.shipment.gathered:
            self.reservation.shipment.gathered.append(str(folder))

    def close_idle_hosts(self) -> None:
        """See `OtherNodes.close_idle_hosts`."""
        self.seating.close_idle_hosts()

    def close(self) -> None:
        """See `OtherNodes.close`."""
        self.reservation.close()
        for text in self.reservation.warnings:
            warn("option", text)


def open_cluster_pool(run: Run, objects: UserObjects, launcher: Launcher | None) -> ClusterPool:
    """Extend the call's pool to the run's cluster, unless it spans that already.

    Raises:
        ConfigError: there is no cluster, or a node has other code or data.
    """
    local = open_pool(objects, launcher)
    if not isinstance(local.nodes, ClusterPool):
        local.nodes = ClusterPool(local, run, objects)
        confirm_same_steps(run, objects, local.nodes.seating)
    return local.nodes
