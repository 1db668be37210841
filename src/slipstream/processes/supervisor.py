"""Supervision of workers: heartbeats, restarts and a clean stop.

The supervisor decides for a pool of processes or of threads. It polls; it has no thread of its own.
"""

from __future__ import annotations

import json
import signal
import time
from collections.abc import Callable
from contextlib import suppress
from dataclasses import dataclass, field

from slipstream.config.options import Limits
from slipstream.errors import ConfigError, RunFailed, TooManyCopies
from slipstream.processes.job_errors import read_job_output, shorten_output
from slipstream.processes.process_pool import Ended, ProcessPool, ThreadPool
from slipstream.store.counters import Counter, Phase
from slipstream.store.layout import Word
from slipstream.store.parameters import Store
from slipstream.system.files import remove_file
from slipstream.warning import warn
from slipstream.watch.log import Log

SECONDS_PER_RESTART = 300.0  # seconds of work for each of which one restart is forgiven
BACKOFF_SECONDS = 0.25  # seconds before a replacement that could not start is tried again; it doubles
WATCH_SECONDS = 0.002  # for each worker, between two comparisons of all heartbeats
SILENCE_SECONDS = 0.2  # seconds without a heartbeat before checking whether a signal has suspended the worker


@dataclass
class WorkerRecord:
    """The supervisor's record of one worker."""

    incarnation: int = 0
    restarts: int = 0
    running: bool = False
    has_started: bool = False  # an incarnation that has ended had opened its environments
    beat: float = -1.0
    tick: int = 0
    changed: float = field(default_factory=time.monotonic)
    held: float = 0.0  # since when it has been seen holding the lock with the same heartbeat
    held_beat: float = -1.0
    stopped: bool = False  # by a signal, when it was looked at last
    died: float | None = None  # when the incarnation before this one died
    killed: str = ""  # why the supervisor killed it
    recent: int = 0  # restarts that are not yet forgiven
    finished_jobs: float = 0.0  # when it died last
    progressed: float = 0.0  # when its last heartbeat was seen
    not_before: float = 0.0  # when it may be started again


class Supervisor:
    """Keeps the workers of a run alive, a bounded number of times."""

    def __init__(
        self,
        workers: int,
        pool: ProcessPool | ThreadPool,
        store: Store,
        log: Log,
        limits: Limits,
        start: Callable[[int, int], None],
        hubs: tuple[str, ...] = (),
    ) -> None:
        """`start(index, incarnation)` starts a worker through the pool.

        `hubs` are the names of those that all workers depend on, such as a learner; their seats are after the workers'.
        """
        self.hubs = dict(enumerate(hubs, workers))
        self.pool, self.store, self.log, self.limits, self.begin = pool, store, log, limits, start
        self.seats = [WorkerRecord() for _ in range(workers + len(hubs))]
        self.dead: list[Ended] = []  # ended badly, not yet dealt with
        self.aside: list[Ended] = []  # jobs of the pool that have no seat, such as an evaluation
        self.looked = time.monotonic()
        self.watched = 0.0  # when the heartbeats were last compared
        self.read: dict[int, int] = {}  # bytes of each worker's output already in the log

    def start(self, incarnations: dict[int, int]) -> None:
        """Start every worker; `incarnations` gives the first number where it is not 0."""
        for index, seat in enumerate(self.seats):
            seat.incarnation = incarnations.get(index, 0)
            self._start(index)

    def _start(self, index: int) -> None:
        seat = self.seats[index]
        self.store.rows[index, Counter.PHASE] = Phase.STARTING
        self.store.rows[index, Counter.COMPILING] = 0
        seat.running, seat.beat, seat.changed, seat.held, seat.killed = True, -1.0, time.monotonic(), 0.0, ""
        self.begin(index, seat.incarnation)

    @property
    def running(self) -> list[int]:
        """Workers that have not ended."""
        return [i for i, s in enumerate(self.seats) if s.running]

    @property
    def busy(self) -> bool:
        """Whether any worker runs or is to be replaced (a server or learner alone has nothing to do)."""
        return any(i not in self.hubs for i in self.running) or bool(self.dead)

    @property
    def is_compiling(self) -> bool:
        """Whether a process is compiling a graph, for which others may wait."""
        return bool(self.store.rows[self.running, Counter.COMPILING].any())

    @property
    def is_starting(self) -> bool:
        """Whether a process has yet to finish its first start."""
        phases = self.store.rows[:, Counter.PHASE].tolist()
        return any(phases[index] == Phase.STARTING and not self.seats[index].restarts for index in self.running)

    @property
    def headless(self) -> bool:
        """Whether a learner or a server has died, without which others may not get to the end of a rollout."""
        return any(ended.index in self.hubs for ended in self.dead)

    def check_workers(self, replace: bool = True) -> None:
        """Check every worker once; with `replace=False` dead ones are restarted at a later tick.

        Raises:
            ConfigError, RunFailed: a worker has failed in a way that a restart cannot fix.
        """
        for ended in self.pool.poll_ended():
            if ended.index >= len(self.seats):
                self.aside.append(ended)
                continue
            self.log_worker_output(ended.index)
            seat, row = self.seats[ended.index], self.store.rows[ended.index]
            seat.running = False
            row[Counter.ACTIVE] = 0  # no round waits for it any more
            seat.has_started |= bool(row[Counter.PHASE] != Phase.STARTING)
            if ended.code != 0 or row[Counter.PHASE] != Phase.LEFT:  # a library may call exit(0)
                if row[Counter.PHASE] == Phase.STARTING and row[Counter.ROLLOUTS]:  # its simulator may be restarting
                    seat.not_before = time.monotonic() + BACKOFF_SECONDS * 2 ** min(seat.recent, 6)
                row[Counter.PHASE] = Phase.LEFT
                remove_file(self.pool.room / f"{ended.index}.state")
                self.dead.append(ended)
        gap, self.looked = time.monotonic() - self.looked, time.monotonic()
        if gap > 0.5:  # this process was itself suspended or busy (Ctrl-Z, a slow disk), so the gap does not count
            for seat in self.seats:
                seat.changed += gap
                seat.held += gap if seat.held else 0.0
        for ended in [e for e in self.dead if replace and self.seats[e.index].not_before <= self.looked]:
            self.dead.remove(ended)
            self._replace(ended)
        if self.looked > self.watched + WATCH_SECONDS * len(self.seats):
            self.watched = self.looked
            for index in self.running:
                self._kill_if_hung(index)

    def _replace(self, ended: Ended) -> None:
        """Start a dead worker again, or raise if that is no use."""
        index = ended.index
        seat = self.seats[index]
        seat.restarts += 1
        if ended.is_displaced:
            self.log("info", f"{self.get_process_name(index)} replaced on another node", subject=index)
        else:
            self._count_failure(ended)
        # the record knows the incarnation that really ran (a resumed worker keeps its own)
        seat.incarnation = max(seat.incarnation, int(self.store.rows[index, Counter.INCARNATION])) + 1
        self._start(index)

    def _count_failure(self, ended: Ended) -> None:
        index = ended.index
        seat = self.seats[index]
        kind, message, trace = self._classify_exit(ended)
        who = self.get_process_name(index)
        self.log("error", f"{who} ended: {message}", subject=index, traceback=trace)
        if kind == "config":
            raise ConfigError(message)
        if kind == "failed":
            raise RunFailed(f"{who}: {message}")
        if kind == "copies":
            raise TooManyCopies(f"{who}: {message}")
        worked = 0.0 if seat.died is None else seat.progressed - seat.died
        finished_jobs = float(self.store.rows[index, Counter.FINISHED_JOBS])
        if finished_jobs > seat.finished_jobs:  # the fault is one of some episodes, which are not repeated for ever
            seat.recent = 0
        seat.finished_jobs = finished_jobs
        seat.recent = max(0, seat.recent - int(max(0.0, worked) / SECONDS_PER_RESTART)) + 1
        if seat.recent > self.limits.max_restarts:
            is_refused = kind == "raised" and self._has_never_started(index)
            raise (TooManyCopies if is_refused else RunFailed)(
                f"{who} ended {seat.restarts} times (limits.max_restarts {self.limits.max_restarts}); "
                f"last: {message}\n{trace}"
            )
        seat.died = time.monotonic()
        warn("speed", f"{who} was replaced ({seat.recent} of {self.limits.max_restarts})", self.log, subject=index)

    def _has_never_started(self, index: int) -> bool:
        """Tell whether a worker has always failed to open its environments, while another has opened its own."""
        has_opened = any(self.store.rows[other, Counter.PHASE] != Phase.STARTING for other in self.running)
        return index not in self.hubs and has_opened and not self.seats[index].has_started

    def get_process_name(self, index: int) -> str:
        """Return the name of a process for messages."""
        return f"the {self.hubs[index]}" if index in self.hubs else f"worker {index}"

    def explain_failure(self, ended: Ended) -> str:
        """Explain in a sentence why a job has failed."""
        return self._classify_exit(ended)[1]

    def _classify_exit(self, ended: Ended) -> tuple[str, str, str]:
        """Classify a job's exit as (kind, sentence, traceback)."""
        with suppress(OSError, ValueError, KeyError):
            error = json.loads(self.pool.get_error_path(ended.index).read_text(encoding="utf-8"))
            return error["kind"], error["message"] or error["traceback"].splitlines()[-1], error["traceback"]
        why = self.seats[ended.index].killed if ended.index < len(self.seats) else ""
        if why and ended.code > 0:  # Windows has only exit codes
            return "died", f"killed because it {why}", self._read_output_tail(ended.index)
        if ended.code < 0:
            name = signal.Signals(-ended.code).name if -ended.code in list(signal.Signals) else str(-ended.code)
            return (
                "died",
                f"killed by {name}" + (f" because it {why}" if why else ""),
                self._read_output_tail(ended.index),
            )
        return "died", f"exit code {ended.code} without an exception", self._read_output_tail(ended.index)

    def _read_output_tail(self, index: int) -> str:
        with suppress(OSError):
            return shorten_output(read_job_output(self.pool, index))
        return ""

    def _kill_if_hung(self, index: int) -> None:
        """Kill a worker that hangs; one that waits for another does not hang."""
        seat, row, now = self.seats[index], self.store.rows[index], time.monotonic()
        beat, phase = float(row[Counter.BEAT]), row[Counter.PHASE]
        # Blocked at the lock while no other worker progresses; under `sync` a waiting worker has a heartbeat.
        waits = phase == Phase.WAIT and self.store.tick == seat.tick and index not in self.hubs
        if beat != seat.beat or (waits and not self.pool.is_suspended(index)):
            seat.beat, seat.tick, seat.changed = beat, self.store.tick, now
            seat.progressed = now
        holds = self.store.control[Word.HOLDER] == index + 1 and phase == Phase.APPLY
        if not holds or seat.held == 0.0 or beat != seat.held_beat:
            seat.held, seat.held_beat = (now if holds else 0.0), beat
        if now - min(seat.changed, seat.held or now) > SILENCE_SECONDS:
            before, seat.stopped = seat.stopped, self.pool.is_suspended(index)
            if before and not seat.stopped:  # it was suspended, so its timeout restarts
                seat.changed, seat.held = now, (now if holds else 0.0)
        # A short limit for a suspended worker that blocks others; one that is only starved of CPU will continue.
        patience = float(self.limits.lock_seconds if seat.stopped else self.limits.hang_seconds)
        if seat.held and now - seat.held > patience:
            self._kill(index, f"held the lock for {now - seat.held:.1f} s")
            return
        serving = index in self.hubs and phase != Phase.STARTING  # all wait for it
        if now - seat.changed > (patience if serving else self.limits.hang_seconds):
            self._kill(index, f"gave no heartbeat for {now - seat.changed:.1f} s")

    def _kill(self, index: int, why: str) -> None:
        if self.pool.is_in_debugger(index):
            self.seats[index].changed = time.monotonic()
            return
        self.pool.dump(index)
        time.sleep(0.1)  # for the dump
        self.log_worker_output(index)
        self.seats[index].killed = why
        self.log("error", f"{self.get_process_name(index)} {why}; killed", subject=index)
        self.pool.kill(index)
        self.seats[index].changed, self.seats[index].held = time.monotonic(), 0.0

    def log_worker_output(self, index: int | None = None) -> None:
        """Copy the workers' printed output into the log."""
        for i in range(len(self.seats)) if index is None else [index]:
            file = self.pool.room / f"{i}.txt"
            with suppress(OSError):
                if file.stat().st_size <= self.read.get(i, 0):
                    continue
                with file.open("rb") as f:
                    f.seek(self.read.get(i, 0))
                    data = f.read(1 << 20)
                self.read[i] = self.read.get(i, 0) + len(data)
                for line in data.decode(errors="replace").splitlines():
                    if line.strip():
                        self.log("info", line, subject=i, printed=True)

    def deactivate(self) -> None:
        """Kill the processes that are still running."""
        for index in self.running:
            with suppress(RunFailed):
                self.pool.kill(index)
