"""The parameter store: the one place where weights and optimizer state live, versioned.

A segment of shared memory with S slots. A slot holds weights, optimizer state, normalizer moments
and counters; `tick % S` is the current one. A writer holds the lock, copies the current slot to the
next, changes that, and publishes it by writing the tick last. A reader takes no lock: it copies the
current slot and copies again if writers came round to it meanwhile. So a read is always one version,
and a writer killed anywhere leaves the published version as it was.

A tick is one such transaction. Most make a version; one whose gradient was not finite makes none.
This file knows nothing of torch, so that the supervising process need not load it.
"""

from __future__ import annotations

import errno
import json
import mmap
import os
import threading
from collections.abc import Iterator
from contextlib import contextmanager
from dataclasses import replace
from functools import cached_property
from pathlib import Path
from time import perf_counter, sleep
from typing import Any

import numpy as np
from numpy.typing import NDArray

from slipstream.errors import ConfigError
from slipstream.store.contribution import Contribution
from slipstream.store.counters import EPISODE_RING_SIZE, ROW, Counter, Phase
from slipstream.store.layout import (
    CACHE_LINE,
    EPISODE_FIELDS,
    INFO_BYTES,
    MAX_NAMES,
    MESSAGE_HEAD,
    STORE_MAGIC,
    Header,
    Layout,
    Slot,
    Snapshot,
    Stage,
    Word,
    as_memoryview,
    compute_checksum,
    layout_from_dict,
)
from slipstream.store.muon import MOMENTUM_STATE
from slipstream.store.recording import PACKED, Recorder, checksum_parameters, pack_entries
from slipstream.store.timing import Spans
from slipstream.system.files import open_descriptor
from slipstream.system.locks import Lock as Lock
from slipstream.system.resources import HAS_ORDERED_MEMORY
from slipstream.system.shared_memory import Segment as Segment
from slipstream.system.shared_memory import list_segment_directories, map_file
from slipstream.system.shared_memory import sweep as sweep
from slipstream.system.wakeup import Bell
from slipstream.twins import compiled_twin


def create(
    layout: Layout, weights: NDArray[np.float32], room: Path, place: str, moments: NDArray[np.float64] | None = None
) -> list[Segment]:
    """Create a store of version 0 in a new segment. With `place`, the replay buffer gets a segment in that directory.

    Raises:
        ConfigError: there is no room; `room` is where the store goes if it finds none elsewhere.
    """
    places = [*list_segment_directories(), str(room)]
    sweep(*places, *([place] if place else []))
    made: list[Segment] = []
    try:
        if place:
            try:
                made.append(Segment.reserve(layout.replay[1], place))
            except OSError as e:
                raise ConfigError(
                    f"replay.place: {layout.replay[1] / 2**20:,.1f} MiB of replay buffer do not fit into {place}: "
                    f"{e.strerror or e}; name a directory with room, or lower replay.capacity"
                ) from None
            layout = replace(layout, apart=made[0].path)
        made.insert(0, Segment.create(layout.locate_regions()[1], places))
        initialize(made[0].path, layout, weights, moments)
    except BaseException:
        for segment in made:
            segment.close()
        raise
    return made


def initialize(
    path: str, layout: Layout, weights: NDArray[np.float32], moments: NDArray[np.float64] | None = None
) -> None:
    """Write the layout and version 0 into a fresh segment; the optimizer's state begins at 0, and moments not given."""
    at, size = layout.locate_regions()
    encoded = layout.encode_header()
    with open(open_descriptor(path, create=False), "r+b") as file:
        os.ftruncate(file.fileno(), size)
        with mmap.mmap(file.fileno(), size) as memory:
            slot = Slot(memory, at["slots"], layout)
            slot.weights[:] = weights
            if moments is not None:
                slot.moments[:] = moments
            if "target" in slot.optimizer:
                slot.optimizer["target"][:] = weights
            for worker in range(layout.replicas):
                slot.replica(worker)[:] = weights
            if layout.checksums:
                slot.header[Header.CHECKSUM] = compute_checksum(slot.weights)
            del slot
            memory[8 : 8 + len(encoded)] = encoded
            memory[:8] = STORE_MAGIC


CHECKSUM_EVERY = 100  # versions between checksums of the weights in the record
LAZY_COPY_MIN_SIZE = 1024  # moments from which on it pays to see whether a slot has them already


class Store:
    """One process's (or thread's) handle on the store."""

    def __init__(self, path: str, worker: int | None = None, recorder: Recorder | None = None) -> None:
        """Open the store at `path`. `worker` says whose row of counters this handle keeps."""
        self.memory = map_file(path)
        if self.memory[:8] != STORE_MAGIC:
            raise ConfigError(f"{path}: not a parameter store")
        text = self.memory[16 : 16 + int.from_bytes(self.memory[8:16], "little")]
        fields = json.loads(text)
        self.layout = layout = layout_from_dict(fields)
        self.recorder = recorder
        self.worker = worker
        at, _ = layout.locate_regions()
        memory = self.memory
        self.control = np.frombuffer(memory, np.int64, CACHE_LINE, at["control"])
        self.rows = np.frombuffer(memory, np.float64, ROW * layout.workers, at["rows"]).reshape(-1, ROW)
        rings = np.frombuffer(memory, np.float64, EPISODE_FIELDS * EPISODE_RING_SIZE * layout.workers, at["rings"])
        self.rings = rings.reshape(-1, EPISODE_RING_SIZE, EPISODE_FIELDS)
        self.infos = np.frombuffer(memory, np.uint8, INFO_BYTES * layout.workers, at["infos"]).reshape(-1, INFO_BYTES)
        self.names = at["names"]
        named = np.frombuffer(memory, np.float64, 2 * MAX_NAMES * layout.workers, at["named"])
        self.all_named = named.reshape(layout.workers, MAX_NAMES, 2)  # sum and count of each, of every worker
        self.named = as_memoryview(self.all_named[worker or 0].reshape(-1))
        n = (layout.workers if layout.offers else 0) + 1
        self.gradients = np.frombuffer(memory, np.float32, n * layout.weights, at["gradients"]).reshape(n, -1)
        self.uplinks, self.rollouts, self.questions = at["uplinks"], at["rollouts"], at["questions"]
        # where replay is: the memory, and the place in it
        self.replay: tuple[Any, int] = (memory, at["replay"])
        if layout.apart:
            self.replay = map_file(layout.apart, scattered=True), 0
        self.offers = at["offers"]
        offers = np.frombuffer(memory, np.uint8, (n - 1) * layout.head_bytes, self.offers)
        self.all_offers = offers.reshape(n - 1, layout.head_bytes)
        self.slots = [Slot(memory, at["slots"] + i * layout.slot_bytes, layout) for i in range(layout.slots)]
        self.kept = [Slot(memory, at["kept"] + i * layout.slot_bytes, layout) for i in range(layout.kept)]
        self.all_slots = np.frombuffer(memory, np.uint8, layout.slots * layout.slot_bytes, at["slots"]).reshape(
            layout.slots, -1
        )
        # scalars of memoryviews, unlike NumPy's, cost next to nothing
        self.row = as_memoryview(self.rows[worker] if worker is not None else np.zeros(ROW))
        self.spans = Spans(self.row)
        self._words = as_memoryview(self.control)
        # then a read is two copies
        reads_state = layout.matrices or "target" in dict(layout.optimizer)
        more = layout.moments or layout.sums or layout.checksums or reads_state
        plain = HAS_ORDERED_MEMORY and not more
        self._reading = self.row, self._words, self.slots, layout.slots, plain
        self._own_state = slice(0, layout.weights)  # of an array of the optimizer's state
        if worker is not None and worker < layout.replicas:
            self.follow(worker)
        self.lock = Lock(path)
        self._fence = threading.Lock()

    @cached_property
    def bell(self) -> Bell:
        """This process's wake-up channel, with which it also wakes others."""
        return Bell(self.lock.fd, self.worker if self.worker is not None else -1)

    def is_stopped(self) -> bool:
        """Tell whether the parent has told the workers to stop."""
        return bool(self._words[STOP])

    # -- reading ---------------------------------------------------------------------------------

    @property
    def tick(self) -> int:
        """The newest published transaction."""
        return int(self._words[TICK])

    @property
    def current(self) -> Slot:
        """The newest published slot; it may change under a reader's eyes, so copy with `read`."""
        return self.slots[self.tick % self.layout.slots]

    def read(self, into: Snapshot) -> int:
        """Copy the newest version, whole, into `into`; returns its version. Takes no lock."""
        row, words, slots, lap, plain = self._reading
        numbers, body = into.numbers, into.body
        while True:
            tick = words[TICK]
            slot = slots[tick % lap]
            if not plain:
                self.fence()
                changed = slot.numbers[Header.MOMENTS]
                if changed != into.gathered or not changed:
                    into.moments[:], into.gathered = slot.moments, -1
                if into.target is not None and into.held != slot.numbers[Header.TARGET]:
                    into.target[:], into.held = slot.optimizer["target"], -1
                if into.momentum is not None:
                    into.momentum[:] = slot.optimizer[MOMENTUM_STATE][self._own_state]
                if slot.numbers[Header.STAGE] == Stage.EXCHANGE:
                    into.sums = slot.sums.copy()
            body[:] = slot.body
            numbers[:] = slot.numbers
            if not plain:
                self.fence()
            if words[TICK] - tick < lap - 1 and numbers[TICK] == tick:
                break
            row[Counter.READ_RETRIES] += 1
            into.held = into.gathered = -1
        row[READS] += 1
        into.held, into.gathered = numbers[Header.TARGET], numbers[Header.MOMENTS]
        if not plain and self.layout.checksums and compute_checksum(into.weights) != numbers[Header.CHECKSUM]:
            row[Counter.READS_BAD] += 1
        version: int = numbers[VERSION]
        return version

    def read_kept(self, rollout: int, into: Snapshot) -> None:
        """Copy the version that is kept for an actor's rollout of this number; it stays until that is learned from."""
        slot = self.kept[rollout % len(self.kept)]
        self.fence()
        into.body[:], into.moments[:], into.numbers[:] = slot.body, slot.moments, slot.numbers
        self.row[READS] += 1

    def keep(self, rollout: int) -> None:
        """Keep the current version for the rollouts that follow those of this number in the actors' rings."""
        slot, now = self.kept[rollout % len(self.kept)], self.current
        slot.body[:], slot.moments[:], slot.numbers[:] = now.body, now.moments, now.numbers

    def follow(self, worker: int) -> None:
        """Read a worker's own weights from now on."""
        self._own_state = slice(worker * self.layout.weights, (worker + 1) * self.layout.weights)
        for slot in self.slots:
            slot.body = as_memoryview(slot.replica(worker))

    def progress(self) -> tuple[int, int]:
        """Return the current version and the total environment steps."""
        if not self.layout.in_place:
            header = self.current.header
            return int(header[Header.VERSION]), int(header[Header.STEPS])
        first_header = self.slots[0].header
        version = int(first_header[Header.VERSION] + self.rows[:, Counter.UPDATES].sum())
        return version, int(first_header[Header.STEPS] + self.rows[:, Counter.STEPS].sum())

    # -- writing ---------------------------------------------------------------------------------

    @compiled_twin("nets/kernels/c/store.h")
    @contextmanager
    def update(self, lazy: bool = False) -> Iterator[Slot]:
        """Hold the lock over a copy of the current slot, and publish the copy on leaving.

        The caller changes the slot it is given. Nothing is published if it raises. `lazy`: the caller only passes the
        slot to `SharedOptimizer.apply`, whose step then makes the copy of the weights and moments.
        """
        row = self.row
        row[Counter.PHASE] = Phase.WAIT
        begun = perf_counter()
        self.lock.acquire()
        try:
            self._words[Word.HOLDER] = (self.worker or 0) + 1
            row[Counter.PHASE] = Phase.APPLY
            got = self.spans.add(Counter.T_WAIT, begun)
            slot = self._copy_to_next_slot(lazy)
            before = slot.numbers[VERSION]
            yield slot
            self._publish(slot)
            self.spans.add(Counter.T_APPLY, got, slot.numbers[VERSION], before - int(row[Counter.PULLED]))
            row[Counter.BYTES] += slot.bytes.nbytes
        finally:
            self._words[Word.HOLDER] = 0
            self.lock.release()

    @contextmanager
    def transaction(self, lazy: bool = False) -> Iterator[Slot]:
        """The part of `update` inside the lock, for a caller that holds it."""
        slot = self._copy_to_next_slot(lazy)
        yield slot
        self._publish(slot)

    def _copy_to_next_slot(self, lazy: bool) -> Slot:
        """Copy the current slot to the next one. Large moments are copied only if they differ."""
        tick, slots = self.tick, self.slots
        slot, now = slots[(tick + 1) % len(slots)], slots[tick % len(slots)]
        if self.layout.moments < LAZY_COPY_MIN_SIZE:
            slot.rest[:] = now.rest
        else:
            # in case this writer is killed midway
            changed, slot.numbers[Header.MOMENTS] = slot.numbers[Header.MOMENTS], 0
            if changed != now.numbers[Header.MOMENTS] or not changed:
                slot.moments[:] = now.moments
            slot.tail[:] = now.tail
        slot.numbers[:] = now.numbers
        slot.source = now
        if not lazy:
            slot.fill()
        slot.numbers[TICK] = tick + 1
        slot.numbers[Header.CHECKSUM] = 0
        slot.numbers[Header.MOMENTS] = -now.numbers[Header.MOMENTS]
        return slot

    def _publish(self, slot: Slot) -> None:
        slot.fill()
        if self.layout.checksums and not slot.numbers[Header.CHECKSUM]:
            slot.numbers[Header.CHECKSUM] = compute_checksum(slot.weights)
        if slot.numbers[Header.MOMENTS] <= 0:  # the moments were not declared unchanged
            slot.numbers[Header.MOMENTS] = slot.numbers[TICK]
        self.fence()
        self._words[TICK] = slot.numbers[TICK]

    def record_update(self, slot: Slot, contributions: list[Contribution], every: int = CHECKSUM_EVERY) -> None:
        """Write the entries of a tick to the record, if this run is recorded.

        Args:
            slot: the slot about to be published, its header complete.
            contributions: the contributions that made the tick, in the order in which they were applied.
            every: versions between checksums of the weights.
        """
        if self.recorder is None:
            return
        tick, version, steps, index = slot.numbers[: Header.ENTRIES + 1]
        taken, pieces = 0, b""
        if version % every == 0:
            taken, pieces = compute_checksum(slot.weights), checksum_parameters(slot.weights, self.layout.pieces)
            slot.numbers[Header.CHECKSUM] = taken
        entries = pack_entries(tick, version, steps, taken, contributions)
        while True:
            try:
                if pieces:
                    self.recorder.write_pieces(version // every, pieces)
                self.recorder.write(index, entries)
                break
            except OSError as e:  # a full disk: training pauses until there is room, and the parent says so
                if e.errno not in (errno.ENOSPC, errno.EDQUOT) or self.control[Word.STOP]:
                    raise
                self.control[Word.DISK_FULL] = 1
                self.row[Counter.BEAT] += 1
                sleep(0.5)
        self.control[Word.DISK_FULL] = 0
        slot.numbers[Header.ENTRIES] = index + len(entries) // PACKED.size

    def save_gradient_sample(self, gradient: NDArray[np.float32]) -> None:
        """Leave a copy of a gradient for the histograms, if one is wanted."""
        if self.control[Word.SAMPLE_WANTED]:
            self.gradients[-1] = gradient
            self.control[Word.SAMPLE_WANTED] = 0

    def offer(self, worker: int) -> tuple[int, NDArray[np.float64]]:
        """Return a synchronous worker's mailbox: the byte offset of its metadata, and its moments."""
        at = self.offers + worker * self.layout.head_bytes
        return at, np.frombuffer(self.memory, np.float64, self.layout.moments, at + MESSAGE_HEAD)

    def fence(self) -> None:
        """Order memory accesses before and after (x86 needs none; weaker machines do).

        What comes before may sink into the first pair and what comes after may rise into the second, but
        the second acquires what the first released.
        """
        if not HAS_ORDERED_MEMORY:
            for _ in range(2):
                self._fence.acquire()
                self._fence.release()

    def close(self) -> None:
        """Close this handle's lock; the mapping goes with the last view of it."""
        if "bell" in vars(self):
            self.bell.close()
        self.lock.close()


# plain integers for `read`, which takes little longer than the copy it makes; TICK is 0 in headers, too
TICK, STOP, VERSION, READS = int(Word.TICK), int(Word.STOP), int(Header.VERSION), int(Counter.READS)
