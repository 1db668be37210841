"""Service times for simulate_scaling.py: real runs of one worker, and the parts that such a run cannot tell.

Times are seconds of a core (CPU time) where they can be had, so that what else the machine does at the moment is not
taken for work: a run's wall times are scaled by the share of a core its worker really got.
"""

from __future__ import annotations

import dataclasses
import mmap
import multiprocessing
import os
import queue
import resource
import statistics
import tempfile
import threading
import time
from collections.abc import Callable
from contextlib import suppress
from functools import partial
from pathlib import Path
from typing import Any

import numpy as np

from slipstream.assembly.worker_context import WorkerContext
from slipstream.config.machine import SINGLE_THREADED, count_usable_cores
from slipstream.config.run import Run, UserObjects
from slipstream.rules import compression
from slipstream.store import parameters as stores
from slipstream.store.contribution import Contribution
from slipstream.store.counters import ROW, Counter
from slipstream.store.layout import Snapshot
from slipstream.store.parameters import Lock, Segment, Store
from slipstream.tools.tune.tuning import run_trial
from slipstream.training.session.speed import SpeedMeasurement
from slipstream.training.train import train

HOLD = 1e-3  # seconds a lock is held in the measurement of its hand-over
RINGS = 16  # rings the server's look is timed with


# -- real runs -------------------------------------------------------------------------------------


class Watch:
    """CPU time of this process (it supervises) and of the whole machine, while a run goes on."""

    def __init__(self) -> None:
        self.samples: list[tuple[float, float, float]] = []
        self.over = threading.Event()
        self.thread = threading.Thread(target=self._watch, daemon=True)

    def _watch(self) -> None:
        import psutil

        while not self.over.wait(0.1):
            t = psutil.cpu_times()
            busy = t.user + t.system + t.nice + sum(getattr(t, k, 0.0) for k in ("irq", "softirq", "steal"))
            self.samples.append((time.perf_counter(), time.process_time(), busy))

    def __enter__(self) -> Watch:
        self.thread.start()
        return self

    def __exit__(self, *_: Any) -> None:
        self.over.set()
        self.thread.join()

    def shares(self) -> tuple[float, float]:
        """Cores kept busy by this process and by all, in the middle of the run."""
        n = len(self.samples)
        if n < 5:
            return 0.0, 0.0
        (a, mine, all_), (b, mine_then, all_then) = self.samples[n // 3], self.samples[-2]
        return (mine_then - mine) / (b - a), (all_then - all_) / (b - a)


@dataclasses.dataclass(frozen=True)
class Measured:
    """A real run: what it did, and what else went on."""

    trial: SpeedMeasurement
    parent: float  # cores the supervising process took
    others: float  # cores that processes of other people took


def real(run: Run, seconds: float, **options: Any) -> Measured:
    """Train for some seconds."""
    import psutil

    with Watch() as watch:
        found = run_trial(train, dataclasses.replace(run, **options), seconds, 1.0)
    parent, everything = watch.shares()
    seen = psutil.cpu_count() == count_usable_cores()  # else the machine's figures are not of our share of it
    return Measured(found, parent, max(0.0, everything - found.shares["cores_busy"]) if seen else 0.0)


def median_of(runs: list[Measured]) -> Measured:
    """Median of the faster half, number by number: others on a shared machine only ever slow a run down."""
    from slipstream.tools.tune.tuning import compute_median_trial

    runs = sorted(runs, key=lambda r: -r.trial.steps_per_second)[: -(-len(runs) // 2)]
    parent, others = (statistics.median(getattr(r, k) for r in runs) for k in ("parent", "others"))
    return Measured(compute_median_trial([r.trial for r in runs]), parent, others)


def fit(one: Measured, update: str, parts: dict[str, float], stretch: float) -> dict[str, float]:
    """Costs of simulate_scaling.py from a run of one worker, and the parts it cannot tell.

    They are those of a worker that has the machine to itself: what others slowed it down by `stretch` is taken out.
    """
    t, s = one.trial, one.trial.shares
    wait = s["wait_share"] if update == "server" else 0.0  # else it is the price of a free lock
    worked = 1 - wait + s.get("server_busy_share", 0.0)
    got = min(1.0, max(0.3, (s["cores_busy"] - one.parent) / worked))  # of a core
    others = min(count_usable_cores() - 1, one.parent + one.others) / max(1, count_usable_cores() - 1)
    got /= 1 + (stretch - 1) * max(0.0, others)
    each = got / t.updates_per_second  # a share of the time as seconds an update
    known = {k: s[f"{k}_share"] for k in ("collect", "gradient", "pull", "apply")}
    costs = {k: v * each for k, v in known.items()}
    costs |= {"samples": t.samples, "other": max(0.0, 1 - wait - sum(known.values())) * each}
    costs |= {k: parts[k] for k in ("contribution", "ring", "bytes_up", "bytes_down")}
    if update == "server":
        costs |= {"apply": s["server_apply_share"] * each, "look": parts.look}
        # a server that takes the worker's core when it is rung works while the worker seems to send
        least = costs["apply"] + costs["look"]
        hidden = min(costs["other"], max(0.0, least - wait * each))
        costs["other"] -= hidden
        costs["wake"] = max(0.0, wait * each + hidden - least) / 2
    elif update == "lock":
        costs["wake"] = parts.handover
    return costs


# -- parts by themselves ---------------------------------------------------------------------------


def cpu_seconds(work: Callable[[], Any], seconds: float = 0.25) -> float:
    """CPU time of a call: the median of batches."""
    work()
    begun = time.process_time()
    work()
    batch = max(1, int(2e-3 / max(1e-7, time.process_time() - begun)))
    turns: list[float] = []
    end = time.perf_counter() + seconds
    while time.perf_counter() < end or len(turns) < 3:
        begun = time.process_time()
        for _ in range(batch):
            work()
        turns.append((time.process_time() - begun) / batch)
    return statistics.median(turns)


def parts_of(run: Run, update: str, spec: str) -> dict[str, float]:
    """Single steps of a rule on a store of this run's size."""
    from slipstream.assembly import store_contents
    from slipstream.store.messages import Rings
    from slipstream.store.optimizer import SharedOptimizer
    from slipstream.workers.parameter_server import ParameterServer

    workers = RINGS if update == "server" else 5
    plain = dataclasses.replace(run, workers=workers, update=update)  # what is sent does not matter for a look
    layout, weights, described = store_contents.plan_store(plain, UserObjects())
    segment = Segment.create(layout.locate_regions()[1], ["/dev/shm", tempfile.gettempdir()])
    stores.initialize(segment.path, layout, weights)
    store = Store(segment.path, 0)
    a, size = run.algo, len(weights)
    stepper = SharedOptimizer(store, a.optimizer, a.epsilon, a.rmsprop_decay, described.moment_sizes, run.rule)
    gradients = np.random.default_rng(0).normal(size=(5, size)).astype(np.float32) * np.float32(1e-3)
    offers = [Contribution(g, True, 8, 0, 0, i, 0, 0, np.zeros(layout.moments)) for i, g in enumerate(gradients)]

    def apply(n: int) -> None:
        with store.update() as slot:
            stepper.apply(slot, offers[:n], lambda _: 1e-3)

    found = {"pull": cpu_seconds(partial(store.read, Snapshot(np.zeros(size, np.float32), layout.moments)))}
    one, five = cpu_seconds(lambda: apply(1)), cpu_seconds(lambda: apply(5))
    found |= {"apply": one, "contribution": max(0.0, five - one) / 4, "ring": cpu_seconds(lambda: store.bell.ring(1))}
    step = partial(stepper.step, store.slots[0], gradients[0], 1e-3)  # in place: what hogwild does
    found |= {
        "step": cpu_seconds(step),
        "encode": 0.0,
        "decode": 0.0,
        "look": 0.0,
        "bytes_up": 4.0 * size,
        "bytes_down": 4.0 * size,
    }
    if update == "server":
        found["look"] = cpu_seconds(ParameterServer(store, stepper, lambda _: 1e-3, None, Rings(store)).poll) / RINGS
    if spec != "none":
        packing = compression.make(spec, size, np.random.SeedSequence(0))
        turns = iter(range(10**9))
        found["encode"] = cpu_seconds(lambda: packing.encode(gradients[next(turns) % 5], 0))
        payload = packing.encode(gradients[0], 0)
        found |= {"decode": cpu_seconds(lambda: packing.decode(payload, gradients[4])), "bytes_up": float(len(payload))}
        found["contribution"] += found["decode"]
    store.close()
    segment.close()
    return found


class Alone:
    """A worker without a run: rollouts and gradients, nothing pulled or pushed."""

    def __init__(self, run: Run) -> None:
        from slipstream.workers.worker import Worker

        self.row = np.zeros(ROW)
        place = Path(tempfile.gettempdir())
        self.worker = Worker(WorkerContext(run, UserObjects(), 0, 0, self.row, lambda *a, **k: None, place))

    def rollouts(self, seconds: float, rest: float = 0.0) -> list[float]:
        """CPU seconds of each rollout with its gradient; the process sleeps `rest` times as long after each."""
        found: list[float] = []
        end = time.perf_counter() + seconds
        while time.perf_counter() < end or len(found) < 4:
            begun = time.process_time()
            self.worker.compute()
            found.append(time.process_time() - begun)
            if rest:
                time.sleep(rest * found[-1])
        return found

    def sharing(self, index: int, seconds: float, barrier: Any) -> tuple[float, float]:
        """CPU seconds a rollout takes longer when another process had its core: in the midst of it, or before it.

        Of two processes on a core one works alone, then both do, then both do and sleep after each rollout; all in
        short turns, so that what else slows this machine down slows all three.
        """
        if not hasattr(os, "sched_setaffinity"):
            return 0.0, 0.0  # cannot be told here
        cores, turns, switches = sorted(os.sched_getaffinity(0)), 12, 0
        found: tuple[list[float], list[float], list[float]] = [], [], []
        os.sched_setaffinity(0, {cores[index // 2]})
        for _ in range(turns):
            barrier.wait()
            if index % 2 == 0:
                found[0].extend(self.rollouts(0.3 * seconds / turns))
            barrier.wait()
            before = resource.getrusage(resource.RUSAGE_SELF).ru_nivcsw
            found[1].extend(self.rollouts(0.4 * seconds / turns))
            switches += resource.getrusage(resource.RUSAGE_SELF).ru_nivcsw - before
            barrier.wait()
            found[2].extend(self.rollouts(0.3 * seconds / turns, rest=1.0))
        os.sched_setaffinity(0, cores)
        # of the fastest quarter: what a slow moment of the machine adds is far more than a switch costs
        alone, paired, slept = (float(np.quantile(f or found[1], 0.25)) for f in found)
        return max(0.0, paired - alone) * len(found[1]) / max(1, switches), max(0.0, slept - alone)

    def split(self) -> float:
        """Share of the time that went into collecting."""
        collect, gradient = self.row[Counter.T_COLLECT], self.row[Counter.T_GRADIENT]
        return float(collect / (collect + gradient))


def of_size(run: Run, parameters: int) -> Run:
    """The run with two hidden layers so wide that the network has about so many parameters."""
    from slipstream.assembly import store_contents

    width = max(1, int((parameters / 2) ** 0.5))
    for _ in range(6):
        run = dataclasses.replace(run, net=dataclasses.replace(run.net, hidden=(width, width)))
        width = max(1, round(width * (parameters / store_contents.plan_store(run, UserObjects())[2].parameters) ** 0.5))
    return run


def _handover(path: str, seconds: float, barrier: Any) -> list[float]:
    """Take a lock in turn with others: seconds from when it was given back to when one that waited had it."""
    lock = Lock(path)
    gaps: list[float] = []
    with open(path, "r+b") as file, mmap.mmap(file.fileno(), 8) as memory:
        given = memoryview(memory).cast("d")  # when, by the clock that all processes have
        barrier.wait()
        end = time.monotonic() + seconds
        while (asked := time.monotonic()) < end:
            lock.acquire()
            got = time.monotonic()
            if asked < given[0]:
                gaps.append(got - given[0])
            while time.monotonic() - got < HOLD:
                pass
            given[0] = time.monotonic()
            lock.release()
            time.sleep(HOLD / 10)  # leaves its core to whom it has woken
        given.release()
    lock.close()
    return gaps


def answers(children: list[Any], out: Any) -> list[Any]:
    """What each child has put into `out`; ends the program if one of them fails."""
    found: list[Any] = []
    while len(found) < len(children):
        with suppress(queue.Empty):
            found.append(out.get(timeout=1))
        if any(c.exitcode for c in children):
            raise SystemExit("a process that measured failed")
    for c in children:
        c.join()
    return found


def _spin(seconds: float, piece: float, barrier: Any, out: Any) -> None:
    """How long this process runs between two interruptions by others; then how long rounds of equal pieces take."""
    found: list[float] = []
    barrier.wait()
    begun = last = time.perf_counter()
    end = begun + seconds
    while last < end:
        now = time.perf_counter()
        if now - last > 0.4e-3:
            found.append(last - begun)
            begun = now
        last = now
    rounds: list[float] = []
    barrier.wait()
    last = time.perf_counter()
    while len(rounds) < seconds / piece / 4:
        done = time.process_time() + piece
        while time.process_time() < done:
            pass
        barrier.wait()
        now = time.perf_counter()
        rounds.append(now - last)
        last = now
    out.put(([x for x in found if x > 0.4e-3], statistics.fmean(rounds)))


def scheduling() -> dict[str, float]:
    """Median `slice` of processes of which there are twice as many as cores, and how long a core `settle`s.

    Where two pieces of work come to each core and a free one took over at once, a round would last for two of them.
    """
    n, piece, spawn = 2 * count_usable_cores(), 3e-3, multiprocessing.get_context("spawn")
    barrier, out = spawn.Barrier(n), spawn.Queue()
    children = [spawn.Process(target=_spin, args=(1.5, piece, barrier, out), daemon=True) for _ in range(n)]
    for c in children:
        c.start()
    told = answers(children, out)
    found = [x for slices, _ in told for x in slices]
    slices = min(0.02, statistics.median(found)) if found else 3e-3  # nobody interrupts anybody here
    return {"slice": slices, "settle": max(0.0, statistics.median(r for _, r in told) - 2 * piece)}


def _child(index: int, run: Run, parameters: int, seconds: float, barrier: Any, lock: str, out: Any) -> None:
    """One of as many processes as there are cores; the first does alone what needs no other."""
    import torch

    torch.set_num_threads(1)
    me = Alone(run)
    found: dict[str, Any] = {}
    alone = [1.0]
    me.rollouts(0.5)
    barrier.wait()
    if index == 0:
        alone = me.rollouts(seconds)
        for update, spec in (("lock", "none"), ("sync", "none"), ("server", "none"), ("server", "topk:0.01")):
            found[f"{update} {spec}"] = parts_of(run, update, spec)
        big = of_size(run, parameters)
        worker = Alone(big)
        whole = statistics.median(worker.rollouts(2 * seconds)[1:])
        found["big"] = {"collect": whole * worker.split(), "gradient": whole * (1 - worker.split())}
        for update, spec in (("lock", "none"), ("server", "none"), ("server", "topk:0.01")):
            found[f"big {update} {spec}"] = parts_of(big, update, spec)
    barrier.wait()
    together = me.rollouts(2 * seconds)
    cut = np.quantile(together, np.linspace(0.01, 0.99, 99))
    found["spread"] = [float(x) for x in cut / cut.mean()]
    found["refill"], found["cold"] = me.sharing(index, 2 * seconds, barrier)
    gaps = _handover(lock, 0.5, barrier)
    out.put((index, statistics.median(together) / statistics.median(alone), gaps, found))


def parts(run: Run, parameters: int, seconds: float) -> dict[str, Any]:
    """What is measured without a run: the machine's figures, `handover`, `spread`, and the parts of each scheme."""
    cores = count_usable_cores()
    processes = max(2, cores)
    os.environ.update(SINGLE_THREADED)
    spawn = multiprocessing.get_context("spawn")
    barrier, out = spawn.Barrier(processes), spawn.Queue()
    with tempfile.NamedTemporaryFile() as lock:
        lock.write(bytes(8))
        lock.flush()
        shared = run, parameters, seconds, barrier, lock.name, out
        children = [spawn.Process(target=_child, args=(i, *shared), daemon=True) for i in range(processes)]
        for c in children:
            c.start()
        told = sorted(answers(children, out))
    found: dict[str, Any] = told[0][3]
    found |= scheduling()
    found |= {k: statistics.fmean(t[3][k] for t in told[::2]) for k in ("refill", "cold")}
    found["stretch"] = max(1.0, told[0][1]) if cores > 1 else 1.0
    found["handover"] = statistics.median([x for t in told for x in t[2]] or [0.0])
    return found
