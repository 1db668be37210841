"""The server process of rule `server`: takes gradients from the workers' rings and makes versions of them.

All its state is in the store: it may be killed at any moment and started again.
"""

from __future__ import annotations

from collections.abc import Callable
from functools import partial
from time import perf_counter

import numpy as np
from numpy.typing import NDArray

from slipstream.assembly.updates import make_compressor, make_optimizer
from slipstream.config.registry import find_algorithm
from slipstream.store.contribution import count
from slipstream.store.counters import Counter, Phase
from slipstream.store.layout import Slot, Word
from slipstream.store.messages import Message, Rings, ServerEnd, find_active_senders
from slipstream.store.optimizer import SharedOptimizer
from slipstream.store.parameters import Store
from slipstream.store.recording import Recorder
from slipstream.store.timing import get_trace_path
from slipstream.warning import warn
from slipstream.watch.log import Log
from slipstream.workers.job import Job


class ParameterServer:
    """Averages `quorum` gradients into each update, in the order in which it saw them arrive."""

    def __init__(
        self,
        store: Store,
        optimizer: SharedOptimizer,
        rate: Callable[[int], float],
        decompress: Callable[..., None] | None,
        transport: ServerEnd,
    ) -> None:
        self.store, self.optimizer, self.rate, self.decompress = store, optimizer, rate, decompress
        self.transport, self.options = transport, optimizer.options
        self.seen = [int(n) for n in store.current.applied]  # last message of each worker consumed or applied
        for worker, number in enumerate(self.seen):
            transport.acknowledge(worker, number)  # published by a server that died before it said so
        self.under_way = self.options.under_way(store.layout.actors)
        self.queue: list[tuple[int, int]] = []  # (worker, number) that have arrived, in order
        self.buffers: dict[int, NDArray[np.float32]] = {}

    def poll(self) -> bool:
        """Read new messages, and update if there are enough. Return whether anything was done."""
        for worker in range(len(self.seen)):
            while self.transport.has_arrived(worker, self.seen[worker]):
                self.seen[worker] += 1
                self.queue.append((worker, self.seen[worker]))
        if not self.queue or (self.options.quorum > 1 and len(self.queue) < self.compute_quorum()):
            return False
        taken, self.queue = self.queue[: self.options.quorum], self.queue[self.options.quorum :]
        self.apply(taken)
        return True

    def compute_quorum(self) -> int:
        """Count the gradients to wait for, limited by the workers that can still send one.

        A worker is not free while it is paused, or waits for slower ones (`max_staleness`): waiting for it would
        be for ever.
        """
        store = self.store
        rows = store.rows[: store.layout.actors]
        active = rows[:, Counter.ACTIVE] == 1
        if not active.any():
            return 1
        free = find_active_senders(store)
        if self.options.max_staleness is not None:
            clocks = rows[:, Counter.CLOCK]
            free &= clocks - clocks[active].min() <= self.options.max_staleness
        waiting = np.zeros(len(rows), np.int64)
        for worker, _ in self.queue:
            waiting[worker] += 1
        free &= waiting < self.under_way  # it waits for us
        return max(1, min(self.options.quorum, len(self.queue) + int(free.sum())))

    def apply(self, taken: list[tuple[int, int]]) -> None:
        """Apply messages in one transaction, and acknowledge each after the new version is published."""
        store, row = self.store, self.store.row
        with store.update(lazy=True) as slot:
            messages = self._read_new_messages(slot, taken)
            version = slot.version
            contributions = [m.contribution for m in messages]
            row[Counter.PULLED] = min((c.version for c in contributions), default=version)
            self.optimizer.apply(slot, contributions, self.rate)
            for m in messages:
                slot.applied[m.contribution.worker] = m.number
            store.record_update(slot, contributions)
            if contributions and contributions[0].gradient.size:
                store.save_gradient_sample(contributions[0].gradient)
        for c in contributions:
            if c.finite and self.optimizer.dropped(version, c):
                row[Counter.DROPPED_STALE] += 1
            count(row, c, version - c.version)
        row[Counter.STEPS] = row[Counter.BYTES_UP] = 0.0  # the workers count their own
        for worker, number in taken:
            self.transport.acknowledge(worker, number)

    def _read_new_messages(self, slot: Slot, taken: list[tuple[int, int]]) -> list[Message]:
        """The messages that are not in these weights yet, their gradients unpacked."""
        messages: list[Message] = []
        for place, (worker, number) in enumerate(taken):
            m = self.transport.receive(worker, number)
            if number <= slot.applied[worker] or any(
                x.contribution.worker == worker and x.number >= number for x in messages
            ):
                self.store.row[Counter.DUPLICATES] += 1
                continue
            if len(m.payload):
                m.contribution.gradient = self._unpack(place, m)
            messages.append(m)
        return messages

    def _unpack(self, place: int, m: Message) -> NDArray[np.float32]:
        if self.decompress is None:
            return m.payload.view(np.float32)
        out = self.buffers.setdefault(place, np.zeros(self.store.layout.weights, np.float32))
        self.decompress(m.payload, out)
        return out


def serve(job: Job) -> None:
    """Run the parameter server until the run ends."""
    run, index, incarnation, directory = job.run, job.index, job.incarnation, job.directory
    recorder = Recorder(directory / "schedule.bin") if run.record else None
    store = Store(job.store_path, index, recorder)
    row, control, log = store.row, store.control, Log(directory, worker=index)
    row[Counter.PHASE], row[Counter.INCARNATION] = Phase.STARTING, incarnation
    try:
        a = run.algo
        optimizer = make_optimizer(run, store, job.moment_sizes)
        rate = partial(find_algorithm(run.algorithm).learning_rate, a, horizon=run.total_steps)
        packing = make_compressor(run, 0, 0, store.layout.weights)
        server = ParameterServer(store, optimizer, rate, packing.decode if packing else None, Rings(store))
        if run.trace:
            store.spans.keep(get_trace_path(directory, index, incarnation), log)
        log("info", "server started", incarnation=incarnation)
        held = run.compress.startswith("topk") and "feedback=no" not in run.compress
        if held and not incarnation and a.optimizer != "sgd":
            advice = "--algo.optimizer sgd, with its own learning rate, handles such sums correctly"
            warn("option", f"topk sends sums of many gradients, which {a.optimizer} takes for one; {advice}", log)
        while not control[Word.STOP]:
            row[Counter.BEAT] += 1
            if server.poll():
                continue
            row[Counter.PHASE] = Phase.WAIT
            if control[Word.PAUSE] > row[Counter.PAUSED] and not server.queue and not find_active_senders(store).any():
                row[Counter.PAUSED] = control[Word.PAUSE]
            begun = perf_counter()
            server.transport.wait()
            store.spans.add(Counter.T_IDLE, begun)
        row[Counter.PHASE] = Phase.LEFT
    finally:
        store.close()
        log.close()
        if recorder is not None:
            recorder.close()
