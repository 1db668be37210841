"""The user's machine's end of the exchanges with one node."""

from __future__ import annotations

import threading
import time
from collections import deque
from collections.abc import Callable
from contextlib import suppress
from dataclasses import dataclass, field
from pathlib import Path
from typing import Any

from slipstream.errors import SlipstreamError
from slipstream.processes.process_pool import Ended
from slipstream.processes.simulator_pool import CLOSING_SECONDS
from slipstream.training.cluster.connection import NodeInfo, start_actor
from slipstream.training.cluster.installation import Installation
from slipstream.training.cluster.job_files import write_files
from slipstream.training.cluster.mirror import LearningStore
from slipstream.training.cluster.node import HOLD_SECONDS, ClusterNode, Command, Reply, Request
from slipstream.training.cluster.node_jobs import NodeJobs
from slipstream.training.cluster.project import Project

SETTLE_SECONDS = 0.005  # for what a node has sent to be consumed
POLL_SECONDS = 0.5
SILENCE_SECONDS = 6.0  # after which a node that answers no ping is lost
START_SECONDS = 120.0


@dataclass
class Shipment:
    """What every node gets: see `ClusterNode.open`, and `Request` for the last two."""

    project: Project
    installation: Installation
    objects: bytes
    needs_torch: Callable[[], bool]
    gathered: list[str] = field(default_factory=list)


@dataclass
class RemoteJobs:
    """This end of a `NodeJobs`."""

    directory: Path
    source: LearningStore | None = None
    ended: deque[Ended] = field(default_factory=deque)
    nbytes: int = 0


class Link(threading.Thread):
    """Exchanges until it is closed or the node is lost. Hold `lock` to use `jobs`, or to send.

    Attributes:
        failure: why the node cannot be used any more. It is set after the last write to a store.
        sent, answered: count the requests.
    """

    def __init__(self, node: NodeInfo, cores: int, shipment: Shipment, warnings: deque[str]) -> None:
        super().__init__(name=f"slipstream-node-{node.id[:8]}", daemon=True)
        self.node = node
        self.cores = cores
        self.shipment = shipment
        self.warnings = warnings
        self.lock = threading.Condition()
        self.jobs: dict[int, RemoteJobs] = {}
        self.commands: list[tuple[int, Command]] = []
        self.closes_idle_hosts = False
        self.sent = self.answered = 0
        self.has_opened = self.is_closing = False
        self.failure: Exception | None = None
        self.actor: Any = None  # Ray's handle

    @property
    def is_ready(self) -> bool:
        """Whether the node takes jobs."""
        return self.has_opened and self.failure is None

    def send(self, number: int, command: Command) -> None:
        """Queue a command for some jobs."""
        with self.lock:
            self.commands.append((number, command))
            self.lock.notify_all()

    def close_jobs(self, number: int) -> None:
        """End some jobs. Nothing more is written into their store or their directory."""
        with self.lock:
            if (jobs := self.jobs.pop(number, None)) is not None:
                self.send(number, NodeJobs.close)
                if jobs.source is not None:
                    jobs.source.store.close()

    def close_idle_hosts(self) -> None:
        """Have the node close the simulators that no job uses."""
        with self.lock:
            self.closes_idle_hosts = True
            self.lock.notify_all()

    def await_commands(self) -> None:
        """Wait until the node has carried out all commands so far, or is lost."""
        with self.lock:
            awaited = self.sent + bool(self.commands or self.closes_idle_hosts)
            self.lock.wait_for(lambda: self.answered >= awaited or self.failure or self.is_closing, CLOSING_SECONDS)

    def close(self) -> None:
        """Let the thread end."""
        with self.lock:
            self.is_closing = True
            self.lock.notify_all()

    def run(self) -> None:
        import ray

        try:
            self._open_node()
            while not self.is_closing:
                self._exchange()
            self._await_answer(self.actor.close.remote())
        except ray.exceptions.RayTaskError as error:
            self.failure = error.cause
        except Exception as error:  # Ray has many for a node that is gone
            self.failure = error
        finally:
            with self.lock:
                self.lock.notify_all()
            with suppress(Exception):
                ray.kill(self.actor)

    def explain_failure(self) -> str:
        """Say why the node is not used."""
        if isinstance(self.failure, SlipstreamError):
            return f"{self.node} is not used: {str(self.failure).removeprefix('cluster: ')}"
        lines = str(self.failure).strip().splitlines() or [type(self.failure).__name__]
        if not self.has_opened:
            return f"{self.node} is not used, as Slipstream has not started there: {lines[-1]}"
        cause = "its connection has ended" if type(self.failure).__module__.startswith("ray") else lines[-1]
        return f"{self.node} is lost, as {cause}; its work goes on elsewhere"

    def _open_node(self) -> None:
        import ray

        shipment = self.shipment
        project = shipment.project
        self.actor = start_actor(ClusterNode, self.node, self.cores, gpus=0, max_concurrency=2)
        # As a `working_dir`, the archive would replace that of a Ray Job, in which `uv run` finds its project.
        parts = project.manifest, project.archive, shipment.installation, shipment.objects
        opened = self.actor.open.remote(str(self.node), *parts)
        deadline = time.monotonic() + START_SECONDS
        while not ray.wait([opened], timeout=POLL_SECONDS)[0]:
            if self.is_closing or time.monotonic() > deadline:
                raise TimeoutError(f"Ray has not started it within {START_SECONDS:g} s; its CPUs may be taken")
        self.warnings.extend(ray.get(opened))
        self.has_opened = True

    def _exchange(self) -> None:
        with self.lock:
            if not (self.jobs or self.commands or self.closes_idle_hosts or self.is_closing):
                self.lock.wait(POLL_SECONDS)
            news = {number: jobs.source.collect_news() for number, jobs in self.jobs.items() if jobs.source}
            gathered = list(self.shipment.gathered)
            needs_torch = self.shipment.needs_torch()
            request = Request(time.perf_counter(), self.commands, news, gathered, self.closes_idle_hosts, needs_torch)
            self.commands = []
            self.closes_idle_hosts = False
            self.sent += 1
        reply: Reply = self._await_answer(self.actor.exchange.remote(request))
        with self.lock:
            self._take_reply(request, reply)
            self.answered = self.sent
            self.lock.notify_all()
            for jobs in self.jobs.values():
                if jobs.source is not None:
                    jobs.source.settle(SETTLE_SECONDS / len(self.jobs))

    def _await_answer(self, answer: Any) -> Any:  # a reference of Ray's, and its value
        """Wait for as long as the node answers pings. Only the time counts in which this process has run."""
        import ray

        ping = None
        silence = 0.0
        while silence < SILENCE_SECONDS:
            with suppress(ray.exceptions.GetTimeoutError):
                return ray.get(answer, timeout=POLL_SECONDS)
            silence += POLL_SECONDS
            if ping is None or ray.wait([ping], timeout=0)[0]:
                ping = self.actor.ping.remote()
                silence = 0.0
        raise TimeoutError(f"it has not answered for {SILENCE_SECONDS:g} s")

    def _take_reply(self, request: Request, reply: Reply) -> None:
        for folder, files in reply.gathered.items():
            write_files(Path(folder), files)
        for number in reply.progress.keys() & self.jobs.keys():
            jobs = self.jobs[number]
            progress = reply.progress[number]
            write_files(jobs.directory, progress.files)
            if jobs.source is not None and number in request.news:
                jobs.nbytes += request.news[number].nbytes + progress.nbytes
                jobs.source.merge(progress.changes, time.perf_counter() - request.clock - HOLD_SECONDS)
                for worker, up in progress.workers.items():
                    jobs.source.take(worker, up)
                for ended in progress.ended:
                    del jobs.source.channels[ended.index]
            jobs.ended.extend(progress.ended)
