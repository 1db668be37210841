"""Synchronization of a run's parameter store with its copy on another node.

To the node go the newest weights, pause and stop requests, and acknowledgements. From the node come rollouts, gradients
or replay buffer rows, and the workers' counters and finished episodes. Workers on either side see an ordinary store.
Under `gossip` weights go both ways (replicas.py).

Everything is written in a worker's order: messages before the counters that refer to them.
"""

from __future__ import annotations

from dataclasses import dataclass, field
from time import perf_counter, sleep
from typing import Any

import numpy as np

from slipstream.config.values import Json
from slipstream.rollout import Array
from slipstream.store import episode_ring
from slipstream.store.counters import EPISODE_RING_SIZE, Counter
from slipstream.store.layout import Slot, Word
from slipstream.store.named_numbers import NamedNumbers, list_names
from slipstream.store.parameters import Store
from slipstream.training.cluster.channels import Channel, make_channel
from slipstream.training.cluster.replicas import Changes, Replicas, put

POLL_SECONDS = 1e-3  # seconds between two polls
EXCHANGE_PAUSE_FACTOR = 4  # times as long as an exchange of weights takes, none follows
# They are written in this order.
WORDS = [int(w) for w in (Word.PAUSE_STATE, Word.PAUSE_TICK, Word.PAUSE, Word.RESUME, Word.FINISH, Word.STOP)]
Joining = tuple[Array, object, Changes | None]


@dataclass
class Down:
    """A message from the run to a node.

    Attributes:
        words: the values of `WORDS` in the control block.
        tick: the tick of the newest weights.
        slot: that tick's slot without the optimizer's state, if the node does not have it yet.
        rows: counters of all workers, of which others' matter to who keeps pace with them.
        done: the consumed position of each worker's channel.
        written: with a replay buffer, how much of it each actor has written: together they are held back.
        due: whether the node is to tell its changes, where workers have weights of their own.
        changes: the changes of the other stores in that exchange.
    """

    words: list[int]
    tick: int
    slot: dict[str, Array] | None
    rows: Array
    done: dict[int, int]
    written: Array | None = None
    due: bool = False
    changes: Changes | None = None

    @property
    def nbytes(self) -> int:
        """About its size on the way."""
        own = self.changes.nbytes if self.changes else 0
        return self.rows.nbytes + sum(a.nbytes for a in (self.slot or {}).values()) + own


@dataclass
class Up:
    """A message from one worker of a node to the run.

    Attributes:
        row: the worker's counters.
        new: the worker's output since the last message; see `Channel`.
        episodes: the numbers and the last info of those that ended since.
        named: numbers that have names: name, sum, count.
    """

    row: Array
    new: Any
    episodes: list[tuple[list[float], bytes]]
    named: list[tuple[str, float, float]] = field(default_factory=list)


def view_write_counters(store: Store) -> Array:
    """View the counters of how much each actor has written to the replay buffer."""
    memory, at = store.replay
    return np.frombuffer(memory, np.int64, 16 * store.layout.actors, at).reshape(-1, 16)


def list_slot_arrays(slot: Slot) -> dict[str, Array]:
    """List the arrays of a slot that workers read."""
    parts: dict[str, Array] = {"header": slot.header, "weights": slot.weights, "moments": slot.moments}
    parts["applied"], parts["sums"] = slot.applied, slot.sums
    if len(slot.noted):
        parts["noted"] = slot.noted
    elif "target" in slot.optimizer:  # with a replay buffer only the learner computes with it
        parts["target"] = slot.optimizer["target"]
    return parts


class LearningStore:
    """The run's end: the store that learns."""

    def __init__(self, store: Store, parts: Json) -> None:
        """`parts` describes the run, including the format of its replay buffer."""
        self.store, self.sent, self.memory = store, -1, parts.get("memory")
        self.channels: dict[int, Channel] = {}
        self.numbers: dict[int, NamedNumbers] = {}
        self.replicas = Replicas(store, parts["moment_sizes"], ()) if store.layout.replicas else None
        self.due = 0.0

    def join(self, worker: int) -> Joining:
        """Return the initial state of a node's worker: its counters, its channel's position, and its replica."""
        if worker not in self.channels:
            self.channels[worker] = make_channel(self.store, worker, self.memory)
        own = self.replicas.lend(worker) if self.replicas else None
        return self.store.rows[worker].copy(), self.channels[worker].state(), own

    def collect_news(self) -> Down:
        """Collect the next message for the node."""
        store, slot = self.store, None
        done = {w: c.done() for w, c in self.channels.items()}  # first: the weights then hold all that it acknowledges
        tick = store.tick
        while tick != self.sent and self.replicas is None:
            here = store.slots[tick % len(store.slots)]
            store.fence()
            slot = {name: a.copy() for name, a in list_slot_arrays(here).items()}
            store.fence()
            if store.tick - tick < len(store.slots) - 1:
                self.sent = tick
                break
            tick = store.tick
        written = view_write_counters(store).copy() if store.layout.replay[0] else None
        words = [int(store.control[w]) for w in WORDS]
        news = Down(words, tick, slot, store.rows.copy(), done, written)
        if self.replicas:
            words[WORDS.index(Word.PAUSE_TICK)] = 0  # the node counts its own
            news.due = perf_counter() >= self.due
            news.changes = self.replicas.collect_news() if news.due else None
        return news

    def merge(self, changes: Changes | None, seconds: float) -> None:
        """Merge the node's changes, and delay the next exchange in proportion to the `seconds` that this one took."""
        if self.replicas and changes:
            self.due = perf_counter() + EXCHANGE_PAUSE_FACTOR * seconds
            self.replicas.take(changes)

    def settle(self, longest: float) -> None:
        """Wait until the received messages are consumed, so that the next update acknowledges them."""
        end = perf_counter() + longest
        while any(c.pending for c in self.channels.values()) and perf_counter() < end:
            sleep(POLL_SECONDS)

    def take(self, worker: int, up: Up) -> None:
        """Write a remote worker's results into this store."""
        store = self.store
        head = int(up.row[Counter.EPISODE_HEAD])
        for number, (episode, info) in enumerate(up.episodes, head - len(up.episodes)):
            episode[3] = perf_counter()  # the node has another clock
            episode_ring.write(store, worker, number, episode, info)
            store.rows[worker, Counter.EPISODE_HEAD] = number + 1
        store.fence()
        if up.new is not None:
            self.channels[worker].put(up.new)
            store.fence()
        store.rows[worker] = up.row
        if up.new is not None:
            for learner in range(store.layout.actors, store.layout.actors + store.layout.learners):
                store.bell.ring(learner)
        numbers = self.numbers.setdefault(worker, NamedNumbers(store))
        for name, total, count in up.named:
            place = numbers.find_index(name)
            if place >= 0:
                store.all_named[worker, place] = total, count


class Copy:
    """The node's end: a store of the same layout, from which its workers read and into which they write."""

    def __init__(self, store: Store, parts: Json, first: Array | None = None) -> None:
        """`parts` describes the run, and `first` is the initial slot if workers have replicas."""
        self.store, self.memory = store, parts.get("memory")
        self.channels: dict[int, Channel] = {}
        self.episodes: dict[int, int] = {}
        self.replicas: Replicas | None = None
        if first is not None:
            put(store, first)
            self.replicas = Replicas(store, parts["moment_sizes"], range(store.layout.replicas))

    def join(self, worker: int, row: Array, state: object, own: Changes | None) -> None:
        """Install the state of a worker that starts on this node, possibly after running on another."""
        if self.replicas:
            self.replicas.adopt(worker, own)
        if worker not in self.channels:
            self.channels[worker] = make_channel(self.store, worker, self.memory)
        self.store.rows[worker] = row
        self.channels[worker].begin(state)
        self.episodes[worker] = int(row[Counter.EPISODE_HEAD])

    def take(self, news: Down) -> None:
        """Make the news known to the workers here."""
        store = self.store
        if self.replicas and news.changes:
            self.replicas.take(news.changes)
        if news.slot is not None:
            for name, there in list_slot_arrays(store.slots[news.tick % len(store.slots)]).items():
                there[:] = news.slot[name]
            store.fence()
            store.control[Word.TICK] = news.tick
        others = [worker for worker in range(len(news.rows)) if worker not in self.channels]
        store.rows[others] = news.rows[others]
        if news.written is not None:
            elsewhere = [w for w in range(len(news.written)) if w not in self.channels]
            view_write_counters(store)[elsewhere] = news.written[elsewhere]
        for word, value in zip(WORDS, news.words, strict=True):
            store.control[word] = value
        for worker, done in news.done.items():
            if self.channels[worker].free(done):
                store.bell.ring(worker)

    def collect_results(self, worker: int, named: bool) -> Up:
        """Collect a worker's results since the last call; `named` includes its dynamically named metrics."""
        store = self.store
        row = store.rows[worker].copy()  # copied first, so that the counters refer to nothing that is not sent
        store.fence()
        new = self.channels[worker].read_new()
        last, first = int(row[Counter.EPISODE_HEAD]), self.episodes[worker]
        episodes = [
            (
                store.rings[worker, i % EPISODE_RING_SIZE, : episode_ring.NUMBERS].tolist(),
                episode_ring.read_info(store, worker, i),
            )
            for i in range(max(first, last - EPISODE_RING_SIZE), last)
        ]
        self.episodes[worker] = last
        numbers: list[tuple[str, float, float]] = []
        if named:
            sums = store.all_named[worker]
            numbers = [(name, float(sums[i, 0]), float(sums[i, 1])) for i, name in enumerate(list_names(store))]
        return Up(row, new, episodes, numbers)
