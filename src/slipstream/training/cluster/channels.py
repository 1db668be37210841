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
from slipstream.store.layout import LINE, Layout
from slipstream.store.parameters import Store


class Channel(Protocol):
    """What one worker sends."""

    def state(self) -> Any:
        """Where it stands, which `begin` consumes on another node."""

    def begin(self, state: Any) -> None:
        """A worker continues here."""

    def new(self) -> Any:
        """What was sent since the last time, with its size as `nbytes`; None: nothing."""

    def put(self, new: Any) -> None:
        """Make what was sent on the node known here."""

    def done(self) -> int:
        """How far the output has been consumed."""

    @property
    def pending(self) -> bool:
        """Whether some output is unconsumed, for which the worker may wait."""

    def free(self, done: int) -> bool:
        """Make that known to the worker; whether it may have waited for it."""

    @property
    def waiting(self) -> bool:
        """Whether there is something new."""


def channel(store: Store, worker: int, memory: Json | None) -> Channel:
    """Of a worker; `memory` describes the form of the replay buffer, where there is any."""
    if store.layout.replicas:
        return Silent()
    return Ring(store, worker) if memory is None else Rows(store, worker, memory)


class Silent:
    """Of a worker that learns by itself: what travels are its weights, see replicas.py."""

    waiting = False

    def state(self) -> None:
        """Nothing."""

    def begin(self, state: None) -> None:
        """Nothing to do."""

    def new(self) -> None:
        """Nothing."""

    def put(self, new: None) -> None:
        """Nothing comes."""

    def done(self) -> int:
        """Nothing is consumed."""
        return 0

    pending = False

    def free(self, done: int) -> bool:
        """No worker waits."""
        return False


@dataclass
class Messages:
    """The last ones, the oldest first; `head` is the number of the newest."""

    data: list[bytes]
    head: int

    @property
    def nbytes(self) -> int:
        """Their size."""
        return sum(map(len, self.data))


class Ring:
    """Messages of a worker, of either kind."""

    def __init__(self, store: Store, worker: int) -> None:
        layout: Layout = store.layout
        depth, size, first = *layout.rollouts, store.rollouts
        if not depth:
            depth, size, first = layout.uplink[0], layout.entry_bytes, store.uplinks
        self.store, self.depth, self.size = store, depth, size
        base = first + worker * (2 * LINE + depth * size)
        self.head = np.frombuffer(store.memory, np.int64, 1, base)
        self.tail = np.frombuffer(store.memory, np.int64, 1, base + LINE)
        self.first, self.sent = base + 2 * LINE, 0

    def state(self) -> int:
        """Number of the last message so far."""
        return int(self.head[0])

    def begin(self, state: int) -> None:
        """Continue after it; what was there is done with."""
        self.tail[0] = self.head[0] = self.sent = state

    @property
    def waiting(self) -> bool:
        """Whether there is something new."""
        return int(self.head[0]) > self.sent

    def new(self) -> Messages | None:
        """Messages since the last time."""
        head, before = int(self.head[0]), self.sent
        if head == before:
            return None
        self.sent = head
        places = (self._place(number) for number in range(before + 1, head + 1))
        return Messages([bytes(self.store.memory[at : at + self.size]) for at in places], head)

    def put(self, new: Messages) -> None:
        """Write messages where those of their numbers are looked for."""
        for number, message in enumerate(new.data, new.head - len(new.data) + 1):
            at = self._place(number)
            self.store.memory[at : at + self.size] = message
        self.store.fence()
        self.head[0] = new.head

    def _place(self, number: int) -> int:
        return self.first + number % self.depth * self.size

    def done(self) -> int:
        """The last message that is done with."""
        return int(self.tail[0])

    @property
    def pending(self) -> bool:
        """Whether there is one after it."""
        return int(self.head[0]) > int(self.tail[0])

    def free(self, done: int) -> bool:
        """Give its room back."""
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
        """Their size."""
        return self.journal.nbytes + sum(a.nbytes for a in self.fields.values())


class Rows:
    """Rows of the replay buffer that an actor has written."""

    def __init__(self, store: Store, worker: int, described: Json) -> None:
        self.worker, self.memory = worker, open_replay(store, described)
        self.store, self.numbers = store, self.memory.numbers[worker]
        self.head = self.rollouts = 0  # rows and rollouts sent so far

    def state(self) -> tuple[Array, Written]:
        """How much it has written so far, and the last row, where the next rollout may continue."""
        head, number = int(self.numbers[0]), int(self.numbers[2])
        return self.numbers.copy(), self._written(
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

    def new(self) -> Written | None:
        """Rows since the last time; the one before is sent again, of which only what is seen was known."""
        head = int(self.numbers[0])
        self.store.fence()
        journal = self.memory.rollouts(self.worker, self.rollouts, head)
        if not len(journal):
            return None
        first, self.head = max(self.head, head - self.memory.rows + 1), head
        self.rollouts += len(journal)
        return self._written(first, head, journal)

    def _written(self, first: int, last: int, journal: Array) -> Written:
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
        """Nothing: the steps counted in the weights throttle the actors."""
        return 0

    pending = False

    def free(self, done: int) -> bool:
        """It may always have waited."""
        return True
