"""The inference server: one process computes the network for all actors, many observations at a time.

It pulls new weights when a request asks for a later version, as at a rollout's start. All other state is in the
requests (inference_client.py), so it can be killed and restarted at any time.
"""

from __future__ import annotations

from collections.abc import Callable
from time import perf_counter

from slipstream.assembly.environment import get_description
from slipstream.assembly.flat_network import FlatNetwork, TorchFree
from slipstream.assembly.networks.network import make_flat_network
from slipstream.assembly.pipeline import get_inference_shapes
from slipstream.config.machine import set_torch_threads
from slipstream.config.run import Run
from slipstream.config.user_code.user_objects import UserObjects
from slipstream.experience.inference_client import Mailbox
from slipstream.rollout import Array, Shapes, allocate_aligned
from slipstream.store.counters import Counter, Phase
from slipstream.store.layout import Snapshot, Word
from slipstream.store.parameters import Store
from slipstream.store.timing import get_trace_path
from slipstream.system.wakeup import MAX_WAIT_SECONDS
from slipstream.watch.log import Log
from slipstream.workers.job import Job

Questions = list[tuple[Mailbox, int]]


def _allocate_pinned(array: Array, device: str) -> Array:
    """Allocate a similar array in pinned memory, if the device supports that."""
    if device == "cpu":
        return array
    import torch

    from slipstream.nets.device import select_device

    return torch.from_numpy(array).pin_memory().numpy() if select_device(device) else array


class RequestBatcher:
    """Batches requests and answers them together."""

    def __init__(
        self, run: Run, store: Store, boxes: list[Mailbox], arrays: Shapes, snapshot: Snapshot, policy: FlatNetwork
    ) -> None:
        """`policy` computes with the weights of `snapshot`; `arrays` are those of a question."""
        self.store, self.row, self.boxes, self.snapshot = store, store.row, boxes, snapshot
        self.forward = policy.make_acting_functions()[0]
        self.renew: Callable[[], None] = lambda: None
        if run.device != "cpu" and not isinstance(policy.network, TorchFree):
            from slipstream.nets.acting import make_device_forward

            self.forward, self.renew = make_device_forward(run.device, policy.network)
        self.wait, self.rows = run.split.inference_wait, arrays["params"][0][0]
        self.most = max(1, run.split.inference_batch // self.rows) if run.split.inference_batch else len(boxes)
        self.room = {}  # what is asked, side by side
        for name in ("obs", "before", "starts"):
            shape, dtype = arrays[name]
            room = allocate_aligned((shape[0] * self.most, *shape[1:]), dtype)
            self.room[name] = _allocate_pinned(room, run.device)

        self.pull()

    def pull(self) -> None:
        """Compute with the newest weights from now on."""
        begun = perf_counter()
        self.store.read(self.snapshot)
        self.renew()
        self.store.spans.add(Counter.T_PULL, begun, self.snapshot.version)
        self.row[Counter.BYTES_DOWN] += self.snapshot.weights.nbytes

    def select_due_requests(self) -> tuple[Questions, float]:
        """The requests to answer now, oldest first; or none, and the seconds to wait for more.

        It waits only for actors that are acting.
        """
        there = [(box, number) for box in self.boxes if (number := box.get_pending_request())]
        there.sort(key=lambda question: question[0].since)
        if not there:
            return [], 1.0
        acting = int((self.store.rows[: self.store.layout.actors, Counter.PHASE] == Phase.COLLECT).sum())
        left = self.wait - (perf_counter() - there[0][0].since)
        if len(there) < min(self.most, acting) and left > 0:
            return [], left
        return there[: self.most], 0.0

    def answer(self, questions: Questions) -> None:
        """Answer a batch of requests with one forward pass."""
        row, snap, begun = self.row, self.snapshot, perf_counter()
        row[Counter.T_QUEUED] += sum(begun - box.since for box, _ in questions) * self.rows
        if snap.tick < max(box.least for box, _ in questions):
            self.pull()
            begun = perf_counter()
        total = self.rows * len(questions)
        for i, (box, _) in enumerate(questions):
            cut = slice(i * self.rows, (i + 1) * self.rows)
            for name, room in self.room.items():
                room[cut] = getattr(box, name)
        params, after = self.forward(*(room[:total] for room in self.room.values()))
        for i, (box, number) in enumerate(questions):
            cut = slice(i * self.rows, (i + 1) * self.rows)
            box.answer(number, params[cut], after[cut], snap.version)
        row[Counter.PASSES] += 1
        row[Counter.ANSWERED] += total
        self.store.spans.add(Counter.T_COLLECT, begun, snap.version, total)


def make_desk(run: Run, objects: UserObjects, store: Store) -> RequestBatcher:
    """Assemble the inference server's mailboxes and policy."""
    env = get_description(run, objects)
    policy = make_flat_network(run, objects, env, on_device=True)
    set_torch_threads(run.split.threads)
    snapshot = Snapshot(policy.weights, store.layout.moments)
    arrays = get_inference_shapes(run, env, policy.network)
    boxes = [Mailbox(store, a, arrays) for a in range(store.layout.actors)]
    return RequestBatcher(run, store, boxes, arrays, snapshot, policy)


def infer(job: Job) -> None:
    """Run the inference server until the run ends. It has no state to restore."""
    run, index, incarnation, directory = job.run, job.index, job.incarnation, job.directory
    store, log = Store(job.store_path, index), Log(directory, worker=index)
    row, control = store.row, store.control
    row[Counter.PHASE], row[Counter.INCARNATION] = Phase.STARTING, incarnation
    try:
        if run.trace:
            store.spans.keep(get_trace_path(directory, index, incarnation), log)
        answers = make_desk(run, job.objects, store)
        log("info", "inference server started", incarnation=incarnation)
        while not control[Word.STOP]:
            row[Counter.BEAT] += 1
            row[Counter.PAUSED] = control[Word.PAUSE]  # it keeps nothing, so nothing is to be saved
            questions, longest = answers.select_due_requests()
            row[Counter.PHASE] = Phase.COLLECT if questions else Phase.WAIT
            if questions:
                answers.answer(questions)
                continue
            begun = perf_counter()
            store.bell.wait(min(longest, MAX_WAIT_SECONDS))
            store.spans.add(Counter.T_IDLE, begun)
        row[Counter.PHASE] = Phase.LEFT
    finally:
        store.close()
        log.close()
