"""The transport of gradients from workers to the parameter server.

A worker's end has `send`, `applied` and `in_flight`; the server's has `has_arrived`, `receive`, `acknowledge`. Both are
a ring buffer in the store's shared memory, and nothing is pickled.

A worker's messages are numbered from 1. The last applied number is stored with the weights (`Slot.applied`), so a
server that dies between publishing and acknowledging neither repeats nor loses a gradient.
"""

from __future__ import annotations

import struct
from typing import NamedTuple, Protocol

import numpy as np
from numpy.typing import NDArray

from slipstream.errors import ConfigError
from slipstream.store.contribution import Contribution
from slipstream.store.counters import Counter
from slipstream.store.layout import CACHE_LINE, MESSAGE_HEAD, Word, as_memoryview, pad_to_cache_line
from slipstream.store.parameters import Store

HEAD = struct.Struct("<2q")  # of a message: its number, and bytes of the gradient; then the numbers of `Contribution`
NOTHING = np.zeros(0, np.float32)


class ServerEnd(Protocol):
    """The server's side of a transport."""

    def has_arrived(self, worker: int, after: int) -> bool:
        """Tell whether message `after + 1` of a worker has arrived."""

    def receive(self, worker: int, number: int) -> Message:
        """Return a message. Its arrays are views that stay valid until it is acknowledged."""

    def acknowledge(self, worker: int, number: int) -> None:
        """Acknowledge a worker's messages up to this number, which have been applied or dropped."""

    def wait(self) -> None:
        """Return when something has arrived, and after a few milliseconds anyway."""


class Message(NamedTuple):
    """A contribution whose gradient may still be compressed."""

    number: int
    contribution: Contribution
    payload: NDArray[np.uint8]  # the gradient, as it was sent


def attach(store: Store, weights: int) -> None:
    """Reject a worker whose weights are not those of the store.

    Raises:
        ConfigError: the numbers of parameters differ.
    """
    if weights != store.layout.weights:
        raise ConfigError(
            f"a worker with {weights} parameters cannot join a run whose server has {store.layout.weights}: its "
            "network, environment or configuration is another one (of an older run?)"
        )


def find_active_senders(store: Store) -> NDArray[np.bool_]:
    """Mark the workers that may send messages: those that are active and have not paused."""
    rows, control = store.rows[: store.layout.actors], store.control
    free = rows[:, Counter.ACTIVE] == 1
    if control[Word.RESUME] < control[Word.PAUSE]:
        free &= rows[:, Counter.PAUSED] < control[Word.PAUSE]
    return np.asarray(free)


class Tally:
    """The two positions of a worker's ring in shared memory. Each has a single writer."""

    def __init__(self, store: Store, worker: int, origin: int, depth: int, hub: int | None = None) -> None:
        """The ring begins at `origin`, with one cache line per position. `hub` is the receiver's process index."""
        self.store, self.worker, self.depth, self.bell = store, worker, depth, store.bell
        self.hub = store.layout.actors if hub is None else hub
        # number of the last message written (by the worker), and of the last acknowledged (by the hub)
        self.head = as_memoryview(np.frombuffer(store.memory, np.int64, 1, origin))
        self.tail = as_memoryview(np.frombuffer(store.memory, np.int64, 1, origin + CACHE_LINE))

    @property
    def in_flight(self) -> int:
        """Messages sent that the other end has not acknowledged."""
        return int(self.head[0] - self.tail[0])

    @property
    def full(self) -> bool:
        """Whether nothing can be sent now."""
        return self.in_flight >= self.depth

    @property
    def next(self) -> int:
        """Number of the next message."""
        return int(self.head[0]) + 1

    def publish(self, number: int) -> None:
        """Show a message that has been written; a worker killed before has sent nothing."""
        self.store.fence()
        self.head[0] = number
        self.bell.ring(self.hub)

    def has_arrived(self, after: int) -> bool:
        """Tell whether message `after + 1` has arrived."""
        there = int(self.head[0]) > after
        if there:
            self.store.fence()
        return there

    def acknowledge(self, number: int) -> None:
        """Free the messages up to this number."""
        self.store.fence()
        self.tail[0] = max(int(self.tail[0]), number)
        self.bell.ring(self.worker)


class Ring:
    """Messages of one worker in shared memory; either end may be opened again at any time."""

    def __init__(self, store: Store, worker: int) -> None:
        self.store, self.worker, layout = store, worker, store.layout
        self.depth, capacity, read = layout.uplink
        origin = store.uplinks + worker * (2 * CACHE_LINE + self.depth * layout.entry_bytes)
        memory = store.memory
        self.tally = Tally(store, worker, origin, self.depth)
        self.has_arrived, self.acknowledge = self.tally.has_arrived, self.tally.acknowledge
        self.heads: list[int] = []  # where each message begins
        self.to_sums = MESSAGE_HEAD + 8 * layout.moments  # bytes from there
        self.moments: list[NDArray[np.float64]] = []
        self.payloads: list[NDArray[np.uint8]] = []
        self.reads: list[NDArray[np.float32]] = []
        for i in range(self.depth):
            at = origin + 2 * CACHE_LINE + i * layout.entry_bytes
            self.heads.append(at)
            self.moments.append(np.frombuffer(memory, np.float64, layout.moments, at + MESSAGE_HEAD))
            at += layout.head_bytes
            self.payloads.append(np.frombuffer(memory, np.uint8, capacity, at))
            self.reads.append(np.frombuffer(memory, np.float32, read, at + pad_to_cache_line(capacity)))

    # -- the worker's end --------------------------------------------------------------------------

    @property
    def in_flight(self) -> int:
        """Messages sent that the server has not acknowledged."""
        return self.tally.in_flight

    @property
    def full(self) -> bool:
        """Whether nothing can be sent now."""
        return self.tally.full

    def send(self, c: Contribution) -> int:
        """Write a message and publish it by its number, last; a worker killed on the way has sent nothing."""
        number = self.tally.next
        i = number % self.depth
        sent = 0
        if c.finite and c.rows:
            payload = c.payload if c.payload is not None else c.gradient.view(np.uint8)
            sent = len(payload)
            self.payloads[i][:sent] = payload
            if c.read is not None:
                self.reads[i][:] = c.read
                sent += c.read.nbytes
        HEAD.pack_into(self.store.memory, self.heads[i], number, len(payload) if sent else 0)
        c.pack(self.store.memory, self.heads[i] + HEAD.size, self.heads[i] + self.to_sums)
        if len(c.moments):
            self.moments[i][:] = c.moments
        self.tally.publish(number)
        return sent

    def wait(self) -> None:
        """Return when the server has acknowledged something, and after a few milliseconds anyway."""
        self.store.bell.wait()

    # -- the server's end --------------------------------------------------------------------------

    def receive(self, number: int) -> Message:
        """A message that has arrived."""
        i = number % self.depth
        memory, at = self.store.memory, self.heads[i]
        header, sent = HEAD.unpack_from(memory, at)
        if header != number:
            raise ConfigError(f"message {number} of a worker is not where it was sent to (found {header})")
        read = self.reads[i] if len(self.reads[i]) else None
        c = Contribution.unpack(memory, at + HEAD.size, NOTHING, self.moments[i], read, at + self.to_sums)
        return Message(number, c, self.payloads[i][:sent])


class Rings:
    """The server's end of every worker's ring."""

    def __init__(self, store: Store) -> None:
        self.bell = store.bell
        self.rings = [Ring(store, w) for w in range(store.layout.actors)]

    def has_arrived(self, worker: int, after: int) -> bool:
        """Tell whether message `after + 1` of a worker has arrived."""
        return self.rings[worker].has_arrived(after)

    def receive(self, worker: int, number: int) -> Message:
        """Return a message. Its arrays are views that stay valid until it is acknowledged."""
        return self.rings[worker].receive(number)

    def acknowledge(self, worker: int, number: int) -> None:
        """Acknowledge a worker's messages up to this number, which have been applied or dropped."""
        self.rings[worker].acknowledge(number)

    def wait(self) -> None:
        """Return when something has arrived, and after a few milliseconds anyway."""
        self.bell.wait()
