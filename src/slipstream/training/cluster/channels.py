"""The transfer of workers' output for the learner or server from one store to another.

The output is messages in a ring buffer (rollouts, gradients), or rows of the replay buffer. Both ends number them
alike, and write them in the worker's order.
"""

from __future__ import annotations

from dataclasses import dataclass
from typing import Any, Protocol

import numpy as np

from slipstream.config.values import Json
from slipstream.experience.replay_buffer.buffer import HEAD, STEPS, TURNS, open_replay
from slipstream.experience.replay_buffer.flags import WAITS
from slipstream.rollout import Array
from slipstream.store.layout import CACHE_LINE, Layout
from slipstream.store.parameters import Store


class Channel(Protocol):
    """The stream of one worker's output from its node to the run."""

    def state(self) -> Any:
        """Return the channel's position, from which `begin` continues on another node."""

    def begin(self, state: Any) -> None:
        """Continue from the position of a worker that starts on this node."""

    def read_new(self) -> Any:
        """Return the output since the last call, with its size as `nbytes`, or None."""

    def put(self, new: Any) -> None:
        """Write a node's output into this store."""

    def done(self) -> int:
        """Return the position up to which the output has been consumed."""

    @property
    def pending(self) -> bool:
        """Whether some output is unconsumed, for which the worker may wait."""

    def free(self, done: int) -> bool:
        """Make that known to the worker; whether it may have waited for it."""

    @property
    def waiting(self) -> bool:
        """Whether there is something new."""


def make_channel(store: Store, worker: int, memory: Json | None) -> Channel:
    """Make a worker's channel; `memory` describes the replay buffer, if there is one."""
    if store.layout.replicas:
        return EmptyChannel()
    return MessageChannel(store, worker) if memory is None else ReplayRows(store, worker, memory)


class EmptyChannel:
    """The empty channel of a worker that learns by itself and sends only weights (see replicas.py)."""

    waiting = False

    def state(self) -> None:
        """Return no position, as the channel is empty."""

    def begin(self, state: None) -> None:
        """Do nothing, as there is no state."""

    def read_new(self) -> None:
        """Return None, as the channel is empty."""

    def put(self, new: None) -> None:
        """Do nothing, as the channel is empty."""

    def done(self) -> int:
        """Return no position, as the channel is empty."""
        return 0

    pending = False

    def free(self, done: int) -> bool:
        """Return False, as no worker waits for this channel."""
        return False


@dataclass
class Messages:
    """The last ones, the oldest first; `head` is the number of the newest."""

    data: list[bytes]
    head: int

    @property
    def nbytes(self) -> int:
        """The size in bytes."""
        return sum(map(len, self.data))


class MessageChannel:
    """Messages of a worker, of either kind."""

    def __init__(self, store: Store, worker: int) -> None:
        layout: Layout = store.layout
        depth, size, first = *layout.rollouts, store.rollouts
        if not depth:
            depth, size, first = layout.uplink[0], layout.entry_bytes, store.uplinks
        self.store, self.depth, self.size = store, depth, size
        origin = first + worker * (2 * CACHE_LINE + depth * size)
        self.head = np.frombuffer(store.memory, np.int64, 1, origin)
        self.tail = np.frombuffer(store.memory, np.int64, 1, origin + CACHE_LINE)
        self.first, self.sent = origin + 2 * CACHE_LINE, 0

    def state(self) -> int:
        """Return the number of the latest message."""
        return int(self.head[0])

    def begin(self, state: int) -> None:
        """Continue after a position, and treat earlier messages as consumed."""
        self.tail[0] = self.head[0] = self.sent = state

    @property
    def waiting(self) -> bool:
        """Whether there is something new."""
        return int(self.head[0]) > self.sent

    def read_new(self) -> Messages | None:
        """Return the messages since the last call."""
        head, before = int(self.head[0]), self.sent
        if head == before:
            return None
        self.sent = head
        places = (self._get_offset(number) for number in range(before + 1, head + 1))
        return Messages([bytes(self.store.memory[at : at + self.size]) for at in places], head)

    def put(self, new: Messages) -> None:
        """Write messages into the ring slots of their numbers."""
        for number, message in enumerate(new.data, new.head - len(new.data) + 1):
            at = self._get_offset(number)
            self.store.memory[at : at + self.size] = message
        self.store.fence()
        self.head[0] = new.head

    def _get_offset(self, number: int) -> int:
        return self.first + number % self.depth * self.size

    def done(self) -> int:
        """Return the number of the last consumed message."""
        return int(self.tail[0])

    @property
    def pending(self) -> bool:
        """Whether there is one after it."""
        return int(self.head[0]) > int(self.tail[0])

    def free(self, done: int) -> bool:
        """Release the ring slots of consumed messages."""
        more = done > int(self.tail[0])
        if more:
            self.tail[0] = done
        return more


@dataclass
class Written:
    """Replay buffer rows from `first` on, with the next observation and the journal of their rollouts.

    `number` is that of the last of these.
    """

    first: int
    fields: dict[str, Array]
    journal: Array
    number: int

    @property
    def nbytes(self) -> int:
        """The size in bytes."""
        return self.journal.nbytes + sum(a.nbytes for a in self.fields.values())


class ReplayRows:
    """Rows of the replay buffer that an actor has written."""

    def __init__(self, store: Store, worker: int, described: Json) -> None:
        self.worker, self.memory = worker, open_replay(store, described)
        self.store, self.numbers = store, self.memory.numbers[worker]
        self.head = self.rollouts = 0  # rows and rollouts sent so far

    def state(self) -> tuple[Array, Written]:
        """Return the amount written so far and the last row, from which the next rollout may continue."""
        head, number = int(self.numbers[0]), int(self.numbers[2])
        return self.numbers.copy(), self._read_written_rows(
            head, head, self.memory.journal[self.worker, [number % self.memory.behind]]
        )

    def begin(self, state: tuple[Array, Written]) -> None:
        """Continue after it."""
        numbers, last = state
        self._copy(last, last.first, last.first)
        self.memory.journal[self.worker, numbers[2] % self.memory.behind] = last.journal[0]
        self.numbers[:] = numbers
        self.head, self.rollouts = int(numbers[0]), int(numbers[2])

    @property
    def waiting(self) -> bool:
        """Whether there is something new."""
        return int(self.numbers[0]) > self.head

    def read_new(self) -> Written | None:
        """Return the new rows, and the previous row again, which had only its observation at the last call."""
        head = int(self.numbers[0])
        self.store.fence()
        journal = self.memory.read_journal(self.worker, self.rollouts, head)
        if not len(journal):
            return None
        first, self.head = max(self.head, head - self.memory.rows + 1), head
        self.rollouts += len(journal)
        return self._read_written_rows(first, head, journal)

    def _read_written_rows(self, first: int, last: int, journal: Array) -> Written:
        at = np.arange(first, last + 1) % self.memory.rows
        fields = {name: a[self.worker, at] for name, a in self.memory.fields.items()}
        return Written(first, fields, journal.copy(), self.rollouts)

    def put(self, new: Written) -> None:
        """Write them rollout by rollout: readers know how many rows may change at a time."""
        if (new.fields["flags"] & WAITS).any():
            self.numbers[TURNS] = True
        for number, entry in enumerate(new.journal, new.number - len(new.journal) + 1):
            head = int(entry[HEAD])
            self.store.fence()
            self._copy(new, max(new.first, int(self.numbers[0])), head)
            self.memory.journal[self.worker, number % self.memory.behind] = entry
            self.store.fence()
            self.numbers[2] = number
            self.numbers[8], self.numbers[0] = entry[STEPS], head

    def _copy(self, new: Written, first: int, last: int) -> None:
        at = np.arange(first, last + 1)
        for name, a in self.memory.fields.items():
            a[self.worker, at % self.memory.rows] = new.fields[name][at - new.first]

    def done(self) -> int:
        """Return no position: the step count that comes with the weights throttles the actors."""
        return 0

    pending = False

    def free(self, done: int) -> bool:
        """Return True, as the actor may always be waiting."""
        return True
