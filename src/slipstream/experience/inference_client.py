"""The actors' side of the inference server: a mailbox in shared memory for each actor, and a collector that uses it.

The server keeps an actor's earlier frames and its recurrent state, so a request has only the newest frame. A server
that has just started asks for the rest, and an actor waits while there is none.
"""

from __future__ import annotations

from enum import IntEnum
from time import perf_counter
from typing import Any, NamedTuple

import numpy as np

from slipstream.envs.core.failures import Stopped
from slipstream.experience.collector import Collector
from slipstream.experience.rollout_queue import count_array_bytes, open_rollout_tally, view_arrays
from slipstream.nets.numpy_network import NumpyNetwork
from slipstream.rollout import Array, Shapes, Step
from slipstream.store.counters import Counter
from slipstream.store.layout import CACHE_LINE, Header, Snapshot, as_memoryview
from slipstream.store.messages import Tally
from slipstream.store.parameters import Store

HEAD_BYTES = 3 * CACHE_LINE  # the two positions of the tally, and the `Field`s
ASKS_AGAIN = -1  # in the place of a version: the server lacks the context


class Field(IntEnum):
    """Index of each int64 of a mailbox that stays on the host."""

    HAS_CONTEXT = 0  # `older` and `state` are written
    WANTS_STATE = 1  # the answer is to have the state
    OPENS = 2  # the number of the rollout that begins with this request, or 0
    SINCE = 3  # microseconds of `perf_counter`
    VERSION = 4  # of the weights that have answered


class Form(NamedTuple):
    """What the server computes, which an actor cannot know without the network.

    Attributes:
        outputs: numbers for each environment: its action and the action's log-probability if the server `samples`,
            else the parameters of its distribution.
    """

    state_size: int
    outputs: int
    samples: bool


class MailboxShapes(NamedTuple):
    """The arrays of a mailbox: those that go up with each request, and the others.

    `rows` are the server's rows of the context to read and to write, and `places` the rows of its frames that get the
    stack. Row 0 of either takes what is not to be kept.
    """

    request: Shapes
    others: Shapes

    @staticmethod
    def describe(obs: tuple[tuple[int, ...], np.dtype[Any]], stack: int, choices: int, form: Form) -> MailboxShapes:
        """`obs` are the shape and the type of a rollout's frames, and `choices` the width of an action mask."""
        (_, columns, *frame), dtype = obs
        request: Shapes = {
            "rows": ((2,), np.dtype(np.int64)),
            "places": ((columns, stack), np.dtype(np.int64)),
            "starts": ((columns,), np.dtype(bool)),
            "mask": ((columns, choices), np.dtype(bool)),
            "frame": ((columns, *frame), dtype),
        }
        others: Shapes = {
            "older": ((columns, stack - 1, *frame), dtype),
            "state": ((columns, form.state_size), np.dtype(np.float32)),
            "answer": ((columns, form.outputs + 1), np.dtype(np.float32)),  # the value comes last
        }
        return MailboxShapes(request, others)

    def count_bytes(self) -> int:
        """Count the bytes of a mailbox."""
        return HEAD_BYTES + count_array_bytes(self.request | self.others)


def read_form(store: Store) -> Form:
    """Read what the server of a store computes."""
    _, state_size, outputs, samples = store.layout.questions
    return Form(state_size, outputs, bool(samples))


def locate_cells(actor: int, number: int, depth: int, columns: int) -> Array:
    """Return the device's cells for the columns of an actor's rollout, which follow its ring. Cell 0 is nobody's."""
    return 1 + (actor * depth + number % depth) * columns + np.arange(columns)


class Mailbox:
    """The requests of one actor, one at a time and numbered from 1; either end may be opened again at any time."""

    def __init__(self, store: Store, actor: int, shapes: MailboxShapes) -> None:
        origin = store.questions + actor * store.layout.questions[0]
        self.actor = actor
        self.tally = Tally(store, actor, origin, 1, hub=store.layout.workers)  # the server's thread has its own bell
        self.fields = as_memoryview(np.frombuffer(store.memory, np.int64, len(Field), origin + 2 * CACHE_LINE))
        self.arrays = view_arrays(store.memory, origin + HEAD_BYTES, shapes.request | shapes.others)


class InferenceClient(NumpyNetwork):
    """An actor's network, whose weights are on the server.

    Attributes:
        needs_context: the server may lack the earlier frames or the state.
    """

    def __init__(self, store: Store, actor: int, shapes: MailboxShapes, steps: int) -> None:
        self.store = store
        self.box = Mailbox(store, actor, shapes)
        self.form = read_form(store)
        self.state_size = self.form.state_size
        self.weights = np.zeros(0, np.float32)
        self.pieces = []
        self.ring = open_rollout_tally(store, actor) if store.layout.rollouts[0] else None
        self.stack = self.box.arrays["places"].shape[1]
        self.rows_per_cell = steps + self.stack
        self.first_places = np.zeros(len(self.box.arrays["starts"]), np.int64)
        self.needs_context = True

    def pull(self, into: Snapshot) -> None:
        """Copy the newest version's counts and statistics, as `Store.read` would with its weights."""
        while True:
            tick = self.store.tick
            slot = self.store.slots[tick % len(self.store.slots)]
            self.store.fence()
            into.moments[:] = slot.moments
            into.numbers[:] = slot.numbers
            self.store.fence()
            if self.store.tick - tick < len(self.store.slots) - 1 and into.numbers[Header.TICK] == tick:
                return

    def describe_step(self, t: int, mask: Array | None, wants_state: bool) -> None:
        """Say which timestep of its rollout the next `act` is."""
        arrays, fields = self.box.arrays, self.box.fields
        arrays["rows"][:] = self.box.actor + 1
        arrays["mask"][:] = True if mask is None else mask[:, : arrays["mask"].shape[1]]
        fields[Field.WANTS_STATE] = wants_state and self.state_size > 0
        fields[Field.OPENS] = 0
        if self.ring is None:
            return
        if t:
            arrays["places"][:, :-1] = 0
            arrays["places"][:, -1] = self.first_places + (t + self.stack - 1)
            return
        fields[Field.OPENS] = self.ring.next
        cells = locate_cells(self.box.actor, self.ring.next, self.ring.depth, len(self.first_places))
        self.first_places = cells * self.rows_per_cell
        arrays["places"][:] = self.first_places[:, None] + np.arange(self.stack)

    def act(self, obs: Array, state: Array, starts: Array) -> tuple[Array, Array]:
        """Return the outputs `[B, outputs]`, and the next state if it was wanted, or else the one given."""
        arrays = self.box.arrays
        arrays["starts"][:] = starts
        self._ask(slice(None), obs, state)
        self.needs_context = False
        return arrays["answer"][:, :-1].copy(), arrays["state"].copy() if self.box.fields[Field.WANTS_STATE] else state

    def compute_final_values(self, rows: Array, obs: Array, state: Array) -> Array:
        """Return the values of the observations that have ended the episodes of some rows. The server keeps nothing."""
        arrays, fields = self.box.arrays, self.box.fields
        arrays["rows"][1] = arrays["places"][:] = arrays["starts"][:] = 0
        fields[Field.WANTS_STATE] = fields[Field.OPENS] = 0
        self._ask(rows, obs, state)
        return np.asarray(arrays["answer"][rows, -1])

    def _ask(self, rows: slice | Array, obs: Array, state: Array) -> None:
        arrays, fields, tally = self.box.arrays, self.box.fields, self.box.tally
        frames = obs.reshape(len(obs), self.stack, *arrays["frame"].shape[1:])
        arrays["frame"][rows] = frames[:, -1]
        while True:
            if self.needs_context:
                arrays["older"][rows] = frames[:, :-1]
                arrays["state"][:] = state
            fields[Field.HAS_CONTEXT] = self.needs_context
            fields[Field.SINCE] = int(1e6 * perf_counter())
            tally.publish(number := tally.next)
            while tally.tail[0] != number:
                if self.store.is_stopped():
                    raise Stopped
                self.store.row[Counter.BEAT] += 1
                self.store.bell.wait()
            self.store.fence()
            if fields[Field.VERSION] != ASKS_AGAIN:
                self.store.row[Counter.BYTES_DOWN] += arrays["answer"].nbytes
                return
            self.needs_context = True


def read_actions(shape: tuple[int, ...], outputs: Array, rng: np.random.Generator, mask: Array | None) -> Array:
    """The `Sample` of actions of this shape that the server has sampled."""
    return outputs[:, :-1].reshape(len(outputs), *shape)


def read_log_probs(outputs: Array, action: Array, mask: Array | None) -> Array:
    """Return the log-probabilities of the actions that the server has sampled."""
    return outputs[..., -1]


class ServedCollector(Collector):
    """A collector whose `act` is that of `client`. `sends_raw`: the server normalizes the observations."""

    client: InferenceClient
    sends_raw: bool

    def _choose_actions(self, t: int, obs: Array, obs_out: Array, state: Array) -> tuple[Array, Array]:
        r = self.rollout
        self.client.describe_step(t, self.mask, wants_state=t == len(r.action) - 1 or self.states is not None)
        seen = obs
        if self.raw is not None and not self.sends_raw:
            seen = r.obs[t]
            self.normalizer.observations(obs_out[t], out=seen)
        outputs, state = self.act(seen, state, r.starts[t])
        if not t:
            r.version = self.client.box.fields[Field.VERSION]
        return self._select_actions(t, outputs, obs_out).astype(r.action.dtype, copy=False), state

    def _compute_final_values(self, t: int, step: Step, state: Array) -> None:
        assert step.final is not None
        rows, obs = step.final
        if self.raw is not None and not self.sends_raw:
            raw, obs = obs, np.zeros(obs.shape, np.float32)
            self.normalizer.observations(raw, out=obs)
        self.rollout.bootstrap[t, rows] = self.client.compute_final_values(rows, obs, state)
        self.rollout.has_bootstrap[t, rows] = True

    def drop(self, rows: Array) -> None:
        """See `Collector.drop`."""
        self.client.needs_context = True
        super().drop(rows)
