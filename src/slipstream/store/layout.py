"""The layout of the parameter store's shared memory: control words, slots and snapshots."""

from __future__ import annotations

import json
from dataclasses import asdict, dataclass
from enum import IntEnum
from hashlib import blake2b
from typing import Any, cast

import numpy as np
from numpy.typing import NDArray

from slipstream.config.values import Json
from slipstream.store.counters import EPISODE_RING_SIZE, ROW
from slipstream.store.forgetting import Forgetting
from slipstream.store.muon import HiddenMatrix

STORE_MAGIC = b"SLIPSTO1"


PREFACE_BYTES = 16384  # bytes for magic, length and the layout as JSON; a multiple where there are very many networks


CACHE_LINE = 64  # bytes: everything begins on a cache line
MESSAGE_HEAD = 2 * CACHE_LINE  # room for the numbers of a contribution on its way to others
MAX_NAMES, NAME_BYTES = 1024, 64  # the most dynamically named metrics, and the length of a name
# numbers of a finished episode: return, length, steps of the run, time, opponent, success (NaN: not said), and the
# start and size of its last info
EPISODE_FIELDS = 8
INFO_BYTES = 2**17  # of each worker's ring buffer of last infos


class Header(IntEnum):
    """Index of each int64 in a slot's header."""

    TICK = 0
    VERSION = 1  # updates applied
    STEPS = 2  # environment steps whose experience has been offered
    ENTRIES = 3  # entries of schedule.bin that belong to this tick and those before
    CHECKSUM = 4  # of the weights, where somebody asked for it (else 0)
    TARGET = 5  # version at which the target network last changed, where there is one
    MOMENTS = 6  # tick that last changed the moments, 0: not known; negative until it is known whether this one does
    STAGE = 7  # how far synchronous workers are with their joint batch: see `Stage`


class Stage(IntEnum):
    """The next stage of workers that learn from a joint batch."""

    COLLECT = 0  # the batch is finished, so every worker starts a rollout
    LEARN = 1  # its next minibatch; a worker that has no part in the batch offers nothing
    EXCHANGE = 2  # likewise, and the workers need this round's statistics for it, so none pauses


class Word(IntEnum):
    """Index of each int64 of the control block; a cache line apart."""

    TICK = 0
    STOP = 8  # 1: leave at the next rollout
    FINISH = 9  # 1: independent actors send the rollout that they are collecting, and leave
    PAUSE = 16  # number of the newest pause request
    PAUSE_TICK = 24  # workers pause once they have pulled this tick or a later one; actors in rounds after this rollout
    RESUME = 32  # number of the newest pause request that is over
    HOLDER = 40  # worker + 1 that holds the lock
    SAMPLE_WANTED = 48  # 1: the next push leaves a copy of its gradient in `gradients[-1]`
    PAUSE_STATE = 56  # 1: write the worker's state when pausing
    DISK_FULL = 57  # 1: a writer waits for room for the record
    NAMES = 58  # names in use, see named_numbers.py
    LEARNED_STEPS = 59  # those of a learner on a device, which is ahead of the store


@dataclass(frozen=True)
class Layout:
    """The contents of a store. Sizes are numbers of elements.

    Attributes:
        weights: float32 elements of the flat weight vector (padded to whole cache lines).
        optimizer: name and float32 elements of each piece of optimizer state.
        moments: float64 elements of normalizer statistics.
        workers: rows of counters; `learners` of them are of learners, where there are any.
        slots: S; a reader is disturbed only if S - 1 updates happen during its copy.
        offers: True where every worker needs a buffer for its gradient (rule `sync`).
        in_place: True for a rule that changes the current slot without a lock (`hogwild`).
        checksums: True to keep a checksum of the weights with each version (`--check-reads`).
        uplink: rule `server`: messages in the ring of each worker, bytes of a compressed gradient, elements of the
            weights it was computed from (0: not sent). The last row of counters is then the server's.
        rollouts: the slots in each actor's ring and the bytes of one, in a run with a learner (the last row).
        replay: the replay buffer's rows per actor, and its total bytes.
        apart: the replay buffer's file, if not this one.
        questions: the bytes of an actor's mailbox at the inference server, or 0; then the `Form` of its answers.
        pieces: the offset of each parameter in the weights, for the recording's checksums.
        replicas: workers that have weights of their own (rule `gossip`), whose mean the slot's weights are.
        resting: the bounds of spans whose weights and optimizer state an update skips if their whole gradient is zero:
            a delayed actor, or agents that are not in the batch.
        decaying: likewise those that weight decay shrinks.
        sums: float64 elements of the statistics that synchronous workers add up in a round.
        kept: slots with the weights after the learner's last batches, for `split.schedule` rounds.
        networks: the offset of each network in the weights, if there are several; they are clipped separately.
        unit_columns: offset and shape `[critics, inputs, outputs]` of the weights whose columns have length 1.
        forgetting: how moments are merged, if they forget.
        matrices: the weights that Muon trains.
        buffers: the spans of running statistics and noise, where a gradient holds their new values.
    """

    weights: int
    optimizer: tuple[tuple[str, int], ...]
    moments: int
    workers: int
    slots: int = 4
    offers: bool = False
    in_place: bool = False
    checksums: bool = False
    uplink: tuple[int, int, int] = (0, 0, 0)
    rollouts: tuple[int, int] = (0, 0)
    replay: tuple[int, int] = (0, 0)
    apart: str = ""
    questions: tuple[int, int, int, int] = (0, 0, 0, 0)
    pieces: tuple[int, ...] = ()
    learners: int = 1
    resting: tuple[tuple[int, int], ...] = ()
    replicas: int = 0
    decaying: tuple[tuple[int, int], ...] = ()
    sums: int = 0
    kept: int = 0
    networks: tuple[int, ...] = ()
    unit_columns: tuple[tuple[int, ...], ...] = ()
    forgetting: Forgetting | None = None
    matrices: tuple[HiddenMatrix, ...] = ()
    buffers: tuple[tuple[int, int], ...] = ()

    @property
    def head_bytes(self) -> int:
        """Bytes of a contribution on its way to others, without the gradient: its numbers, moments and sums."""
        return pad_to_cache_line(MESSAGE_HEAD + 8 * (self.moments + self.sums))

    @property
    def learner(self) -> bool:
        """Whether workers only act, for a learner."""
        return bool(self.rollouts[0] or self.replay[0])

    @property
    def hub(self) -> bool:
        """Whether one process, a server or a learner, receives the workers' messages."""
        return bool(self.uplink[0]) or self.learner

    @property
    def actors(self) -> int:
        """Rows of workers: all but those of a server or learners."""
        return self.workers - self.hub * self.learners

    @property
    def entry_bytes(self) -> int:
        """Bytes of one message of an uplink."""
        return self.head_bytes + pad_to_cache_line(self.uplink[1]) + pad_to_cache_line(4 * self.uplink[2])

    def encode_header(self) -> bytes:
        """Encode the header that follows the magic number: a length, then the layout as JSON."""
        text = json.dumps(asdict(self)).encode()
        return len(text).to_bytes(8, "little") + text

    def locate_regions(self) -> tuple[dict[str, int], int]:
        """Byte offset of each region, and the size of the whole segment."""
        sizes = {
            "control": CACHE_LINE * 8,
            "rows": 8 * ROW * self.workers,
            "rings": 8 * EPISODE_FIELDS * EPISODE_RING_SIZE * self.workers,
            "infos": INFO_BYTES * self.workers,
            "names": NAME_BYTES * MAX_NAMES,
            "named": 16 * MAX_NAMES * self.workers,
            "gradients": 4 * self.weights * ((self.workers if self.offers else 0) + 1),
            "offers": self.head_bytes * self.workers if self.offers else 0,
            "uplinks": (2 * CACHE_LINE + self.uplink[0] * self.entry_bytes) * self.actors if self.uplink[0] else 0,
            "rollouts": (2 * CACHE_LINE + self.rollouts[0] * self.rollouts[1]) * self.actors if self.rollouts[0] else 0,
            "questions": self.questions[0] * self.actors,
            "slots": self.slot_bytes * self.slots,
            "kept": self.slot_bytes * self.kept,
            "replay": 0 if self.apart else self.replay[1],
        }
        offset, at = -(-len(STORE_MAGIC + self.encode_header()) // PREFACE_BYTES) * PREFACE_BYTES, {}
        for name, bytes_ in sizes.items():
            at[name] = offset
            offset = pad_to_cache_line(offset + bytes_)
        return at, offset

    @property
    def slot_bytes(self) -> int:
        """Bytes of one slot."""
        state = sum(pad_to_cache_line(4 * n) for _, n in self.optimizer)
        applied = pad_to_cache_line(8 * self.actors) if self.hub else 0
        noted = applied if self.replay[0] else 0
        return (
            CACHE_LINE
            + pad_to_cache_line(4 * self.weights)
            + state
            + pad_to_cache_line(8 * self.moments)
            + applied
            + noted
            + pad_to_cache_line(8 * self.sums)
        )


def layout_from_dict(fields: Json) -> Layout:
    """A layout from its fields as JSON holds them."""
    optimizer = tuple((name, n) for name, n in fields["optimizer"])
    tuples = ("uplink", "rollouts", "replay", "questions", "pieces", "networks")
    pairs: Json = {name: tuple(fields[name]) for name in tuples if name in fields}
    of_spans = ("resting", "decaying", "unit_columns", "buffers")
    spans: Json = {name: tuple(map(tuple, fields.get(name, ()))) for name in of_spans}
    spans["matrices"] = tuple(HiddenMatrix(*each) for each in fields.get("matrices", ()))
    if fields.get("forgetting"):
        pairs["forgetting"] = Forgetting.from_dict(fields["forgetting"])
    return Layout(**{**fields, "optimizer": optimizer, **spans, **pairs})


def pad_to_cache_line(n: int) -> int:
    """Round `n` bytes up to whole cache lines."""
    return -(-n // CACHE_LINE) * CACHE_LINE


class Slot:
    """Views of one slot: `header` int64 [8], `weights` float32 [N], `optimizer` by name, `moments` float64.

    `numbers` and `body` are header and weights as memoryviews, whose items and copies cost a fraction of NumPy's.
    """

    def __init__(self, memory: Any, offset: int, layout: Layout) -> None:
        self.bytes, begin = np.frombuffer(memory, np.uint8, layout.slot_bytes, offset), offset
        self.header = np.frombuffer(memory, np.int64, 8, offset)
        offset += CACHE_LINE
        self.weights = np.frombuffer(memory, np.float32, layout.weights, offset)
        offset += pad_to_cache_line(4 * layout.weights)
        self.optimizer: dict[str, NDArray[np.float32]] = {}
        for name, n in layout.optimizer:
            self.optimizer[name] = np.frombuffer(memory, np.float32, n, offset)
            offset += pad_to_cache_line(4 * n)
        self.moments = np.frombuffer(memory, np.float64, layout.moments, offset)
        before = offset - begin
        self.trained = self.bytes[CACHE_LINE:before]  # the weights and the optimizer's state
        self.source: Slot | None = None  # the slot from which `trained` is still to be filled
        self.rest = as_memoryview(self.bytes[before:])
        offset += pad_to_cache_line(8 * layout.moments)
        self.tail = self.bytes[offset - begin :]  # what follows the moments
        # number of the last message of each worker (gradient or rollout) that is in these weights
        self.applied = np.frombuffer(memory, np.int64, layout.actors if layout.hub else 0, offset)
        offset += pad_to_cache_line(self.applied.nbytes)
        # with a replay buffer: rollouts of each actor that these weights' record holds
        self.noted = np.frombuffer(memory, np.int64, layout.actors if layout.replay[0] else 0, offset)
        self.sums = np.frombuffer(memory, np.float64, layout.sums, offset + pad_to_cache_line(self.noted.nbytes))
        self.numbers, self.body = as_memoryview(self.header), as_memoryview(self.weights)

    def fill(self) -> None:
        """Copy the weights and the optimizer's state from `source`, if that has not been done."""
        if self.source is not None:
            self.trained[:], self.source = self.source.trained, None

    def replica(self, worker: int) -> NDArray[np.float32]:
        """Return one worker's replica of the weights."""
        size = len(self.weights)
        return self.optimizer["replicas"][worker * size : (worker + 1) * size]

    @property
    def version(self) -> int:
        """Updates applied to these weights."""
        return int(self.numbers[Header.VERSION])

    @property
    def steps(self) -> int:
        """Global environment steps."""
        return int(self.numbers[Header.STEPS])


class Snapshot:
    """A worker's copy of the version that it pulled; its network computes directly on `weights`.

    `target` is that of its target network, where it has one: copied only when it has changed, and of the same version.
    """

    def __init__(self, weights: NDArray[np.float32], moments: int, target: NDArray[np.float32] | None = None) -> None:
        self.weights, self.target = weights, target
        self.momentum: NDArray[np.float32] | None = None  # Muon's, of the same version, where a worker asks for it
        self.held = -1  # version at which the target network it holds last changed
        self.moments = np.zeros(moments)
        self.gathered = -1  # `Header.MOMENTS` of these
        self.sums = np.zeros(0)  # of the last round of `Stage.EXCHANGE` that it pulled
        self.header = np.zeros(8, np.int64)
        self.numbers, self.body = as_memoryview(self.header), as_memoryview(self.weights)

    @property
    def tick(self) -> int:
        """Transaction that made these weights."""
        return int(self.numbers[Header.TICK])

    @property
    def version(self) -> int:
        """Updates applied to these weights."""
        return int(self.numbers[Header.VERSION])

    @property
    def steps(self) -> int:
        """Global environment steps when these weights were current."""
        return int(self.numbers[Header.STEPS])

    @property
    def stage(self) -> int:
        """The `Stage` that follows these weights."""
        return int(self.numbers[Header.STAGE])


def as_memoryview(array: Any) -> Any:
    """View an array as a memoryview, whose scalar access is faster than NumPy's."""
    return memoryview(array)


def compute_checksum(weights: NDArray[np.float32]) -> int:
    """63-bit checksum of a weight vector; never 0."""
    digest = blake2b(cast(Any, weights), digest_size=8).digest()
    return (int.from_bytes(digest, "little") >> 1) | 1
