"""The cores of simulate_scaling.py's model: time slices, queues, and caches that others have used."""

from __future__ import annotations

import heapq
import itertools
import math
from collections import deque
from dataclasses import dataclass
from functools import partial

import simpy

GRACE = 1e-7  # seconds a core waits for the process that had it


@dataclass(frozen=True)
class Machine:
    """What the workers run on: cores, and the network of a server that is elsewhere."""

    cores: int
    load: float = 0.0  # cores that the supervising process and others got
    slice: float = 3e-3  # seconds a process keeps a core that others want
    stretch: float = 1.0  # how much longer everything takes with all cores busy
    settle: float = 0.0  # seconds until a free core takes over who waits for another
    refill: float = 0.0  # seconds a rollout takes longer after another process has had its core in the midst of it
    cold: float = 0.0  # the same if that was before it
    bandwidth: float = math.inf  # bytes/s each way of the server
    latency: float = 0.0  # seconds


@dataclass(eq=False)
class Job:
    """Work for one core, or what is left of it."""

    left: float
    done: simpy.Event
    who: int
    much: bool
    begun: bool = False
    core: int = 0
    since: float = 0.0  # when its time slice began
    finish: float = -1.0  # virtual time; below 0: it does not run


class Cpu:
    """Cores in time slices, as a kernel runs them: each has its own queue, and who wakes gets a free core if one is.

    A core that falls free with an empty queue takes over from the longest one, but only `settle` later. All that run
    do so at one speed, so they finish by a virtual clock. Who waits for something else computes nothing.
    """

    def __init__(self, env: simpy.Environment, machine: Machine) -> None:
        self.env, self.machine = env, machine
        self.heap: list[tuple[float, int, Job]] = []  # running jobs by `finish`; with some that run no more
        self.turns: deque[tuple[float, Job]] = deque()  # the same by `since`
        self.queues: dict[int, deque[Job]] = {}  # of the cores that have one
        self.kept: deque[tuple[float, int]] = deque()  # cores that have just fallen free: since when in use, which
        self.free = dict.fromkeys(range(machine.cores))
        self.owners: dict[int, int] = {}  # whose memory a core's caches hold
        self.homes: dict[int, int] = {}  # where each ran last
        self.running, self.virtual, self.last = 0, 0.0, 0.0
        self.rate, self.plan, self.number = 1.0, -1, itertools.count()

    def work(self, seconds: float, who: int, much: bool = False) -> simpy.Event:
        """Happens once `who` has had `seconds` of a core; `much`: it uses so much memory that caches matter."""
        self._advance()
        job = Job(seconds, self.env.event(), who, much)
        home = self.homes.setdefault(who, who % self.machine.cores)
        if self.kept and (home == self.kept[0][1] or not self.free):
            self._start(job, *self.kept.popleft())
        elif self.free:
            core = home if home in self.free else next(iter(self.free))
            del self.free[core]
            self._start(job, self.env.now, core)
        else:
            self.queues.setdefault(home, deque()).append(job)
        self._schedule()
        return job.done

    def _start(self, job: Job, since: float, core: int) -> None:
        if job.much:
            if self.owners.get(core, job.who) != job.who:
                job.left += self.machine.refill if job.begun else self.machine.cold
            self.owners[core] = job.who
        self.homes[job.who] = core
        job.begun = True
        job.core, job.since, job.finish = core, since, self.virtual + job.left
        self.running += 1
        heapq.heappush(self.heap, (job.finish, next(self.number), job))
        self.turns.append((since, job))

    def _stop(self, job: Job) -> None:
        job.left, job.finish = max(0.0, job.finish - self.virtual), -1.0
        self.running -= 1

    def _next(self, core: int) -> Job:
        """The first of a queue."""
        queue = self.queues[core]
        job = queue.popleft()
        if not queue:
            del self.queues[core]
        return job

    def _advance(self) -> None:
        self.virtual += (self.env.now - self.last) * self.rate
        self.last = self.env.now

    def _schedule(self) -> None:
        """Plan the next end of a job or slice, at the speed all have until then."""
        while self.heap and self.heap[0][2].finish != self.heap[0][0]:
            heapq.heappop(self.heap)
        while self.turns and (self.turns[0][1].finish < 0 or self.turns[0][1].since != self.turns[0][0]):
            self.turns.popleft()
        self.plan = next(self.number)
        if not self.heap:
            return
        m, n = self.machine, self.running
        crowd = max(0.0, min(m.cores, n + m.load) - 1) / max(1, m.cores - 1)
        self.rate = min(1.0, max(0.1, m.cores - m.load) / n) / (1 + (m.stretch - 1) * crowd)
        wait = (self.heap[0][0] - self.virtual) / self.rate
        if self.queues:
            wait = min(wait, self.turns[0][0] + m.slice - self.env.now)
        self.env.timeout(max(0.0, wait)).callbacks.append(partial(self._due, self.plan))

    def _due(self, plan: int, due: simpy.Event) -> None:
        if plan != self.plan:
            return  # somebody came meanwhile
        self._advance()
        while self.heap and self.heap[0][0] <= self.virtual + 1e-12:
            finish, _, job = heapq.heappop(self.heap)
            if job.finish == finish:
                self._stop(job)
                job.done.succeed()
                self.kept.append((job.since, job.core))
                self.env.timeout(GRACE).callbacks.append(self._give)
        if self.queues and self.turns and self.turns[0][0] + self.machine.slice <= self.env.now + 1e-12:
            since, oldest = self.turns.popleft()
            if oldest.finish >= 0 and oldest.since == since:
                if oldest.core in self.queues:
                    self._stop(oldest)
                    self.queues[oldest.core].append(oldest)
                    self._start(self._next(oldest.core), self.env.now, oldest.core)
                else:
                    oldest.since = self.env.now
                    self.turns.append((oldest.since, oldest))
        self._schedule()

    def _give(self, due: simpy.Event) -> None:
        """Who had the core and goes on at once has done so: now others get it."""
        if not self.kept:
            return
        self._advance()
        core = self.kept.popleft()[1]
        if core in self.queues:
            self._start(self._next(core), self.env.now, core)
        else:
            self.free[core] = None
            if self.queues:
                self.env.timeout(self.machine.settle).callbacks.append(partial(self._take, core))
        self._schedule()

    def _take(self, core: int, due: simpy.Event) -> None:
        """A core that is still free takes over who waits longest for another."""
        if core in self.free and self.queues:
            self._advance()
            del self.free[core]
            self._start(self._next(max(self.queues, key=lambda c: len(self.queues[c]))), self.env.now, core)
            self._schedule()
