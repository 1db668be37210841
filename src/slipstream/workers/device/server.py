"""The inference server: a thread of the device's owner, which answers all waiting actors with one forward pass."""

from __future__ import annotations

import sys
import threading
from collections.abc import Iterator
from contextlib import contextmanager
from functools import partial
from time import perf_counter
from typing import cast

import numpy as np
import torch
from torch import Tensor

from slipstream.assembly.pipeline import describe_mailbox
from slipstream.config.seeding import Role, derive_seeds
from slipstream.errors import RunFailed
from slipstream.experience.inference_client import ASKS_AGAIN, HEAD_BYTES, Field, Mailbox, read_form
from slipstream.experience.rollout_queue import count_array_bytes
from slipstream.nets.device import DeviceCopy, select_device
from slipstream.nets.heads import log_prob_and_entropy, sample_actions
from slipstream.nets.multi_policy import Network
from slipstream.nets.own.sampling import watch_distributions
from slipstream.nets.precision import set_precision
from slipstream.store.counters import Counter
from slipstream.store.parameters import Store
from slipstream.system.wakeup import MAX_WAIT_SECONDS, Bell
from slipstream.workers.device.frames import Frames, normalize_observations
from slipstream.workers.device.graphs import Graphs, Outputs, Vary
from slipstream.workers.device.lanes import Lane, Work, view_tensors
from slipstream.workers.device.versions import Versions
from slipstream.workers.learner import Learner

SWITCH_SECONDS = 2e-4  # for which one thread may keep the interpreter from the other; Python's 5 ms would stall actors
Requests = list[tuple[Mailbox, int]]  # with their numbers


class Server:
    """Acts for all actors. Row a + 1 of `older` and `states` has the context of actor a.

    Attributes:
        statistics: the mean and the scale of the observations, if the device normalizes them.
        lock: is held during each pass.
    """

    def __init__(
        self, learner: Learner, store: Store, device: torch.device, statistics: Tensor, frames: Frames | None
    ) -> None:
        """`frames` gets those of each request, and `statistics` gives the shape of the server's own."""
        run, actors = learner.context.run, store.layout.actors
        self.run = run
        self.store = store
        self.frames = frames
        self.shape = learner.env.shape
        self.form = read_form(store)
        self.lane = Lane(device, is_urgent=True)
        self.copy = DeviceCopy(cast(Network, learner.policy.network), device, len(statistics.flatten()))
        set_precision(self.copy.network, run.precision)
        self.weights, own_statistics = self.copy.weights.tensor_split([store.layout.weights])
        self.statistics = own_statistics.view(statistics.shape)
        self.versions = Versions(len(self.copy.weights), device, run.check_reads)
        self.version = -1
        # The learner seeds the CPU's default generator for each gradient.
        self.generator: torch.Generator | None = None
        if device.type == "cpu":
            seeds = derive_seeds(run, Role.DEVICE, learner.context.index, learner.context.incarnation)
            self.generator = torch.Generator().manual_seed(int(seeds.generate_state(1)[0]))

        shapes = describe_mailbox(run, learner.env, self.form)
        self.boxes = [Mailbox(store, actor, shapes) for actor in range(actors)]
        self.served = [-1] * actors  # the number of each actor's last request
        size = store.layout.questions[0]
        self.memory = torch.from_numpy(np.frombuffer(store.memory, np.uint8, actors * size, store.questions))
        mailboxes = self.memory.view(actors, size)[:, HEAD_BYTES:]
        self.requests = mailboxes[:, : count_array_bytes(shapes.request)].unbind()
        self.mail = view_tensors(mailboxes, shapes.request | shapes.others)

        self.columns = len(self.boxes[0].arrays["starts"])
        most = min(actors, max(1, run.split.inference_batch // self.columns) if run.split.inference_batch else actors)
        staged = torch.zeros((most, len(self.requests[0])), dtype=torch.uint8, device=device)
        self.staged = staged.unbind()
        self.inputs = view_tensors(staged, shapes.request)
        self.older, self.states = (
            torch.zeros((1 + actors, *each.shape[1:]), dtype=each.dtype, device=device)
            for each in (self.mail["older"], self.mail["state"])
        )
        self.answers = self.lane.allocate_host(most, *self.mail["answer"].shape[1:])
        self.answer_arrays = list(self.answers.numpy())
        self.graphs = Graphs("acting", self.lane, learner.context, [self.copy.network])
        self.graphs.state = staged, self.older, self.states
        self.lock = threading.RLock()
        self.pass_begun = 0.0
        self.error: BaseException | None = None

    @contextmanager
    def serve(self) -> Iterator[None]:
        """Answer in a thread for the duration of a block."""
        is_over = threading.Event()
        thread = threading.Thread(target=self._loop, args=(is_over,), name="slipstream-server", daemon=True)
        switch_seconds = sys.getswitchinterval()
        sys.setswitchinterval(SWITCH_SECONDS)
        thread.start()
        try:
            yield
        finally:
            is_over.set()
            thread.join(self.run.limits.stop_seconds)
            sys.setswitchinterval(switch_seconds)

    def capture_graphs(self) -> None:
        """Capture a pass of each size, before the learner uses the device."""
        with self.lane.use():
            self._take_version()
            for size in sorted({self._pad_size(count + 1) for count in range(len(self.staged))}):
                self.store.row[Counter.BEAT] += 1
                if not self.graphs.is_eager:
                    self.graphs.run(size, partial(self._compute_pass, size))
            work = Work(self.lane)
            work.close()
            work.wait()

    def check(self) -> None:
        """Raise in the caller's thread what has ended the server's, or if that hangs."""
        if self.error is not None:
            raise self.error
        begun = self.pass_begun
        if begun and perf_counter() - begun > self.run.limits.hang_seconds:
            raise RunFailed(f"a forward pass has not ended in {self.run.limits.hang_seconds:g} s (limits.hang_seconds)")

    def _loop(self, is_over: threading.Event) -> None:
        bell = Bell(self.store.lock.fd, self.store.layout.workers)
        try:
            select_device(self.run.device)
            with self.lane.use():
                while not is_over.is_set():
                    requests, seconds = self.select_due_requests()
                    if requests:
                        self.answer(requests)
                    else:
                        bell.wait(seconds if seconds < MAX_WAIT_SECONDS else None)
        except BaseException as error:  # `check` raises it
            self.error = error
        finally:
            bell.close()

    def select_due_requests(self) -> tuple[Requests, float]:
        """Return the requests to answer now, the oldest first; or none, and the seconds to wait for more."""
        requests = [(box, number) for box in self.boxes if (number := box.tally.head[0]) != box.tally.tail[0]]
        if not requests:
            return [], MAX_WAIT_SECONDS
        self.store.fence()
        most = len(self.staged)
        if len(requests) > most or self.run.split.inference_wait:
            requests.sort(key=lambda request: request[0].fields[Field.SINCE])
            left = requests[0][0].fields[Field.SINCE] / 1e6 + self.run.split.inference_wait - perf_counter()
            if len(requests) < most and left > 0:
                return [], left
        return requests[:most], 0.0

    def answer(self, requests: Requests) -> None:
        """Answer requests with one pass, for which the host waits once."""
        requests = [(box, number) for box, number in requests if self._accept(box, number)]
        if not requests:
            return
        row, lane = self.store.row, self.lane
        with self.lock:
            self.pass_begun = begun = perf_counter()
            work = Work(lane)
            self._take_version()
            for staged, (box, _) in zip(self.staged, requests, strict=False):
                lane.copy(staged, self.requests[box.actor])
                if box.fields[Field.HAS_CONTEXT]:
                    lane.copy(self.older[box.actor + 1], self.mail["older"][box.actor])
                    lane.copy(self.states[box.actor + 1], self.mail["state"][box.actor])
            size = len(requests) if self.graphs.is_eager else self._pad_size(len(requests))
            self.graphs.run(size, partial(self._compute_pass, size))
            for box, _ in requests:
                if box.fields[Field.WANTS_STATE]:
                    lane.copy(self.mail["state"][box.actor], self.states[box.actor + 1])
            work.close()
            row[Counter.T_DEVICE_ACTS] += work.wait()
            self.pass_begun = 0.0
        queued = 0.0
        for answer, (box, number) in zip(self.answer_arrays, requests, strict=False):
            queued += begun - box.fields[Field.SINCE] / 1e6
            box.arrays["answer"][:] = answer
            box.fields[Field.VERSION] = self.version
            box.tally.acknowledge(number)
        row[Counter.PASSES] += 1
        row[Counter.ANSWERED] += len(requests) * self.columns
        row[Counter.T_QUEUED] += queued * self.columns
        row[Counter.T_ANSWERING] += perf_counter() - begun

    def _accept(self, box: Mailbox, number: int) -> bool:
        """Ask again for a request whose context this server lacks."""
        if number != self.served[box.actor] + 1 and not box.fields[Field.HAS_CONTEXT]:
            box.fields[Field.VERSION] = ASKS_AGAIN
            box.tally.acknowledge(number)
            return False
        self.served[box.actor] = number
        if self.frames is not None and (opened := box.fields[Field.OPENS]):
            self.frames.first_served[box.actor] = min(opened, self.frames.first_served[box.actor])
        return True

    def _pad_size(self, count: int) -> int:
        return min(len(self.staged), 1 << (count - 1).bit_length())

    def _take_version(self) -> None:
        offer = self.versions.take_offer()
        if offer is None:
            return
        self.copy.weights.copy_(self.versions.slots[offer.slot])
        self.version = offer.version
        self.store.row[Counter.READS] += 1
        self.store.row[Counter.READS_BAD] += self.versions.is_torn(self.weights)

    @torch.no_grad()
    def _compute_pass(self, size: int, vary: Vary) -> Outputs:
        """Compute the first `size` staged requests. One that is not there has the rows and places 0."""
        inputs = {name: tensor[:size] for name, tensor in self.inputs.items()}
        read, written = inputs["rows"].unbind(1)
        stacks = inputs["frame"].unsqueeze(2)
        if self.older.numel():
            is_first = inputs["starts"].view(size, self.columns, *[1] * (stacks.dim() - 2))
            stacks = torch.cat([torch.where(is_first, stacks, self.older.index_select(0, read)), stacks], 2)
            self.older.index_copy_(0, written, stacks[:, :, 1:])
        if self.frames is not None:
            self.frames.rows.index_copy_(0, inputs["places"].flatten(), stacks.flatten(0, 2))
        obs = normalize_observations(stacks.reshape(1, -1, *self.shape), self.statistics)
        state = self.states.index_select(0, read).flatten(0, 1)
        with watch_distributions():
            (params, value), state = self.copy.network(obs, state, inputs["starts"].reshape(1, -1))
        if self.form.state_size:
            self.states.index_copy_(0, written, state.reshape(size, self.columns, -1))
        outputs = [params[0]]
        if self.form.samples:
            head = self.copy.network.head
            mask = inputs["mask"].flatten(0, 1) if head.choices else None
            with watch_distributions():
                action = sample_actions(head, params[0], mask, self.generator)
                log_prob, _ = log_prob_and_entropy(head, params[0], action, mask)
            outputs = [action.reshape(len(action), -1), log_prob[:, None]]
        answers = torch.cat([*outputs, value.T], 1)
        self.lane.copy(self.answers[:size], answers.view(size, self.columns, -1))
        self.inputs["rows"].zero_()
        self.inputs["places"].zero_()
        return {"the outputs": params, "the values": value, "the state": state}
