"""The process on each remote node: a copy of the store, the node's workers, and the exchange with the run."""

from __future__ import annotations

import platform
import sys
import tempfile
import time
from collections.abc import Callable
from contextlib import suppress
from dataclasses import dataclass, field, replace
from importlib.metadata import version
from pathlib import Path
from typing import Any

import numpy as np

from slipstream.config.values import Json
from slipstream.processes.process_pool import Ended, ProcessPool
from slipstream.store import parameters
from slipstream.store.counters import Counter
from slipstream.store.layout import Layout
from slipstream.store.parameters import Store
from slipstream.system.wakeup import Bell
from slipstream.training.cluster.mirror import Copy, Down, Up
from slipstream.training.cluster.replicas import Changes
from slipstream.workers.job import Job

OUTPUT_POLL_SECONDS = 0.5  # seconds between polls at what workers print and at numbers that have names


@dataclass
class Reply:
    """A node's reply to an exchange.

    Attributes:
        workers: the results of each worker.
        files: new content of files in the run's directory there, by their place in it.
        lines: new lines of its log.
        ended: workers that ended; their files are complete.
        changes: the changes of the node's store, if workers have replicas.
    """

    workers: dict[int, Up]
    files: dict[str, bytes] = field(default_factory=dict)
    lines: bytes = b""
    ended: list[Ended] = field(default_factory=list)
    changes: Changes | None = None


def read_versions() -> dict[str, str]:
    """Read the library versions that must agree on all nodes, without importing the libraries."""
    return {"Python": platform.python_version().rpartition(".")[0], "torch": version("torch").partition("+")[0]}


class ClusterNode:
    """The Ray actor of one node. Ray calls its methods sequentially."""

    def __init__(self, layout: Layout, path: list[str], parts: Json, first: Any) -> None:
        """`path` is where the run finds its modules; for `parts` and `first` see `Copy`."""
        sys.path[:] = [*sys.path, *(p for p in path if p not in sys.path)]
        self.room = tempfile.TemporaryDirectory(prefix="slipstream-")
        self.directory = Path(self.room.name)
        weights = np.zeros(layout.weights, np.float32)
        layout = replace(layout, apart="")
        self.segments = parameters.create(layout, weights, self.directory, "")
        self.store = Store(self.segments[0].path)
        # workers wake this seat in the place of the learner or server
        self.bell = Bell(self.store.lock.fd, layout.actors)
        self.copy = Copy(self.store, parts, first)
        self.pool = ProcessPool(self.directory, None)
        self.workers: set[int] = set()
        self.sent: dict[Path, int] = {}  # of each file, when it had changed last
        self.paused: dict[int, float] = {}  # the last pause of each worker whose saved state has been sent
        self.read, self.looked = 0, 0.0

    def versions(self) -> dict[str, str]:
        """Return the library versions that must agree on all nodes."""
        return read_versions()

    def start(self, index: int, function: Callable[[Job], None], job: Job, state: bytes | None, *joining: Any) -> None:
        """Start a worker; `job` has the parent's paths, `joining` is of `Source.join`."""
        saved = None
        if state is not None:
            saved = self.directory / f"{index}.saved"
            saved.write_bytes(state)
        self.copy.join(index, *joining)
        self.workers.add(index)
        here = replace(job, store_path=self.segments[0].path, directory=self.directory, state=saved)
        self.pool.start(index, function, here)

    def exchange(self, news: Down, wait: float) -> Reply:
        """Take the run's news, and answer as soon as a worker has sent something, or after `wait` seconds."""
        self.copy.take(news)
        if not any(self.copy.channels[w].waiting for w in self.workers):
            self.bell.wait(wait)
        ended = self.pool.poll_ended()
        often = bool(ended) or time.monotonic() - self.looked > OUTPUT_POLL_SECONDS
        reply = Reply({w: self.copy.collect_results(w, often) for w in sorted(self.workers)}, ended=ended)
        paused = [w for w, up in reply.workers.items() if up.row[Counter.PAUSED] > self.paused.get(w, 0)]
        if often or paused:
            self.looked = time.monotonic()
            self._read_new_output(reply)
            self.paused |= {w: float(reply.workers[w].row[Counter.PAUSED]) for w in paused}
        self.workers -= {e.index for e in ended}
        if self.copy.replicas and (news.due or ended or paused):  # after the counters, which tell of nothing newer
            reply.changes = self.copy.replicas.collect_news(whole=bool(ended or paused))
        return reply

    def _read_new_output(self, reply: Reply) -> None:
        for room in ("workers", "bad"):
            for file in sorted((self.directory / room).glob("[!.]*")):
                with suppress(OSError):
                    changed = file.stat().st_mtime_ns
                    if changed != self.sent.get(file):
                        self.sent[file] = changed
                        reply.files[f"{room}/{file.name}"] = file.read_bytes()
        log = self.directory / "log.jsonl"
        if log.exists():
            with log.open("rb") as opened:
                opened.seek(self.read)
                reply.lines = opened.read()
            reply.lines = reply.lines[: reply.lines.rfind(b"\n") + 1]
            self.read += len(reply.lines)

    def kill(self, index: int) -> None:
        """Kill a worker at once."""
        self.pool.kill(index)

    def dump(self, index: int) -> None:
        """Make a worker print its stack."""
        self.pool.dump(index)

    def close(self) -> None:
        """End everything here."""
        self.pool.close()
        self.bell.close()
        self.store.close()
        for segment in self.segments:
            segment.close()
        self.room.cleanup()
