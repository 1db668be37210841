"""Workers of a run on a Ray cluster: on this machine as always, on the other nodes through one process each."""

from __future__ import annotations

import queue
import sys
import threading
import time
from collections.abc import Callable
from contextlib import suppress
from pathlib import Path
from typing import Any

from slipstream.config.values import Json
from slipstream.errors import ConfigError
from slipstream.processes.jobs import leave_error
from slipstream.processes.launcher import Launcher
from slipstream.processes.process_pool import Ended, ProcessPool
from slipstream.store.parameters import Store
from slipstream.training.cluster.connection import count_node_cores
from slipstream.training.cluster.mirror import LearningStore
from slipstream.training.cluster.node import ClusterNode, Reply, read_versions
from slipstream.workers.job import Job

WAIT = 0.05  # seconds until a node answers that has nothing to say: each exchange costs both sides some milliseconds
SETTLE_SECONDS = 0.005  # seconds for what a node has sent to be consumed
NODE_TIMEOUT_SECONDS = 60.0  # seconds for a node to begin, and to answer
LOST_NODE_EXIT_CODE = 1  # exit code of the workers of a node that is gone


class Relay(threading.Thread):
    """Keeps one node and the run's store alike; its own thread, as the node's answers take time."""

    def __init__(self, node: str, room: Path, gpus: int = 0) -> None:
        super().__init__(name=f"slipstream-node-{node[:8]}", daemon=True)
        self.node, self.room, self.gpus = node, room, gpus
        self.parts: Json = {}  # of the run
        self.tasks: queue.Queue[tuple[str, tuple[Any, ...]]] = queue.Queue()
        self.workers: set[int] = set()  # that are there, or on their way
        self.ended: list[Ended] = []
        self.lost: Exception | None = None
        self.over, self.bytes = False, 0

    def run(self) -> None:
        """Exchange until the run is over or the node is gone."""
        import ray
        from ray.util.scheduling_strategies import NodeAffinitySchedulingStrategy

        handle: Any = None
        source: LearningStore | None = None
        try:
            while not self.over:
                while not self.tasks.empty() or source is None:
                    name, args = self.tasks.get()
                    if name == "close":
                        return
                    if source is None:
                        source = LearningStore(Store(args[2].store_path), self.parts)
                        place = NodeAffinitySchedulingStrategy(self.node, soft=False)
                        made = ray.remote(ClusterNode).options(
                            num_cpus=0, num_gpus=self.gpus, scheduling_strategy=place, max_restarts=0
                        )
                        first = source.replicas.first if source.replicas else None
                        handle = made.remote(source.store.layout, sys.path, self.parts, first)
                        self._check_versions(ray.get(handle.versions.remote(), timeout=NODE_TIMEOUT_SECONDS))
                    if name == "start":
                        index, function, job, state = args
                        ray.get(
                            handle.start.remote(index, function, job, state, *source.join(index)),
                            timeout=NODE_TIMEOUT_SECONDS,
                        )
                    else:
                        ray.get(getattr(handle, name).remote(*args), timeout=NODE_TIMEOUT_SECONDS)
                news = source.collect_news()
                self.bytes += news.nbytes
                begun = time.perf_counter()
                reply = ray.get(handle.exchange.remote(news, WAIT), timeout=NODE_TIMEOUT_SECONDS)
                source.merge(reply.changes, time.perf_counter() - begun - WAIT)
                self._take(source, reply)
                source.settle(SETTLE_SECONDS)
        except ConfigError as e:
            self.lost = e
        except Exception as e:  # whatever Ray says when a node is gone
            why = str(e).strip().partition("\n")[0]
            self.lost = ConnectionError(f"node {self.node[:8]} of the cluster is gone ({type(e).__name__}: {why})")
        finally:
            if handle is not None:
                with suppress(Exception):
                    ray.get(handle.close.remote(), timeout=5)
                with suppress(Exception):
                    ray.kill(handle)
            if source is not None:
                source.store.close()

    def _check_versions(self, there: dict[str, str]) -> None:
        for name, version in read_versions().items():
            if there[name] != version:
                raise ConfigError(f"cluster: node {self.node[:8]} has {name} {there[name]}, this machine {version}")

    def _take(self, source: LearningStore, reply: Reply) -> None:
        for name, data in reply.files.items():
            file = self.room.parent / name
            file.parent.mkdir(exist_ok=True)
            file.write_bytes(data)
            self.bytes += len(data)
        if reply.lines:
            with (self.room.parent / "log.jsonl").open("ab") as log:
                log.write(reply.lines)
        self.bytes += reply.changes.nbytes if reply.changes else 0
        for worker, up in reply.workers.items():
            source.take(worker, up)
            self.bytes += 0 if up.new is None else up.new.nbytes
        self.workers -= {e.index for e in reply.ended}
        self.ended += reply.ended


def assign_workers_to_nodes(workers: int, there: dict[str, int]) -> dict[int, str]:
    """Assign each worker to a node, in proportion to the nodes' capacities."""
    used, places = dict.fromkeys(there, 0), {}
    for worker in range(workers):
        node = min(there, key=lambda n: (used[n] + 1) / there[n] if there[n] else float("inf"))
        used[node] += 1
        places[worker] = node
    return places


class ClusterPool(ProcessPool):
    """As `ProcessPool`; the workers of other nodes are started there."""

    def __init__(self, directory: Path, launcher: Launcher | None, workers: int, gpus: int = 0) -> None:
        """`gpus`: how many the workers of a node need; Ray hides those that were not asked for."""
        super().__init__(directory, launcher)
        self.gpus, there = gpus, count_node_cores(gpus)
        self.workers, self.places = workers, assign_workers_to_nodes(workers, there)
        self.parts: Json = {}  # of the run, which knows them once it is laid out
        self.relays = {node: Relay(node, self.room, gpus) for node in there if node}
        for relay in self.relays.values():
            relay.start()

    def start(self, index: int, function: Callable[..., None], *args: Any) -> None:
        """Start a worker where it belongs, or elsewhere if that node is gone."""
        job = args[0]
        relay = self._relay(index) if index < self.workers and isinstance(job, Job) else None
        if relay is None:
            super().start(index, function, *args)
            return
        self.get_error_path(index).unlink(missing_ok=True)
        state = None if job.state is None else job.state.read_bytes()
        relay.workers.add(index)
        relay.parts = self.parts
        relay.tasks.put(("start", (index, function, job, state)))

    def _relay(self, index: int) -> Relay | None:
        """Return the relay of a worker's node, or of another, possibly new node if that one is lost."""
        node = self.places[index]
        if node and not self.relays[node].is_alive():
            for name in count_node_cores(self.gpus):
                if name and name not in self.relays:
                    self.relays[name] = Relay(name, self.room, self.gpus)
                    self.relays[name].start()
            alive = [n for n, r in self.relays.items() if r.is_alive()]
            node = self.places[index] = min(alive, key=lambda n: len(self.relays[n].workers)) if alive else ""
        return self.relays[node] if node else None

    def poll_ended(self) -> list[Ended]:
        """Return the jobs that ended since the last poll, including all jobs of a lost node."""
        jobs = super().poll_ended()
        for relay in self.relays.values():
            while relay.ended:
                jobs.append(relay.ended.pop(0))
            if relay.lost and not relay.is_alive():
                for index in sorted(relay.workers):
                    leave_error(str(self.get_error_path(index)), relay.lost)
                    jobs.append(Ended(index, LOST_NODE_EXIT_CODE))
                relay.workers.clear()
        return jobs

    @property
    def bytes(self) -> int:
        """Sent to other nodes and received from them."""
        return sum(relay.bytes for relay in self.relays.values())

    def _find_relay(self, index: int) -> Relay | None:
        return next((r for r in self.relays.values() if index in r.workers and r.is_alive()), None)

    def has_begun(self, index: int) -> bool:
        """Whether a worker has been started."""
        return self._find_relay(index) is not None or super().has_begun(index)

    def dump(self, index: int) -> None:
        """Make a worker write the stack of each of its threads to its output."""
        relay = self._find_relay(index)
        relay.tasks.put(("dump", (index,))) if relay is not None else super().dump(index)

    def kill(self, index: int) -> None:
        """Kill a worker at once."""
        relay = self._find_relay(index)
        relay.tasks.put(("kill", (index,))) if relay is not None else super().kill(index)

    def close(self, keep: bool = False) -> None:
        """End every process of the run, on all nodes."""
        for relay in self.relays.values():
            relay.over = True
            relay.tasks.put(("close", ()))
        deadline = time.monotonic() + 10
        for relay in self.relays.values():
            relay.join(max(0.1, deadline - time.monotonic()))
        super().close(keep)
