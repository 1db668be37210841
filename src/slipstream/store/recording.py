"""`schedule.bin`: the global order of pulls and updates, for deterministic replay.

There is one entry per contribution and per rollout that a learner consumes, written under the store's lock before their
tick is published. A worker killed in between leaves entries beyond the published count, which the next writer
overwrites, so the record always agrees with the weights.
"""

from __future__ import annotations

import math
import os
import struct
from collections.abc import Sequence
from enum import IntEnum
from itertools import pairwise
from pathlib import Path
from typing import Any
from zlib import crc32

import numpy as np
from numpy.typing import NDArray

from slipstream.errors import ConfigError
from slipstream.rollout import Source
from slipstream.system.files import open_descriptor, write_at

ENTRY = np.dtype(
    [
        ("tick", "<i8"),  # the tick this entry made (entries of one `sync` round share it)
        ("pulled", "<i8"),  # the tick whose weights the worker had
        ("version", "<i8"),  # version after the tick
        ("steps", "<i8"),  # global environment steps after the tick
        ("checksum", "<u8"),  # of the weights after the tick, 0: not taken
        ("loss", "<f8"),  # of the rollout, and the norm of its gradient before clipping: fingerprints
        ("norm", "<f8"),
        ("rollout", "<u4"),  # number of the rollout in its incarnation
        ("worker", "<u2"),
        ("incarnation", "<u2"),
        ("kind", "<u1"),
        ("spare", "<u1", (3,)),
        ("fingerprint", "<u4"),  # of the rollout (see `rollout.compute_fingerprint`), 0: not taken
    ]
)
PACKED = struct.Struct("<qqqqQddIHHB3xI")  # one ENTRY: filling an array's fields takes 20 times as long
MAGIC = b"SLIPREC1"
HEADER = 64
PIECES = "parameters.bin"


class Kind(IntEnum):
    """The outcome of a contribution."""

    APPLIED = 1
    DROPPED = 2  # its gradient was not finite
    TAKEN = 3  # a rollout of an actor: in the batch that the next entry of another kind was made of


def read_source(e: np.void) -> Source:
    """Read the identity of the rollout from an entry of kind TAKEN."""
    return Source(*(int(e[n]) for n in ("worker", "incarnation", "rollout", "pulled", "fingerprint", "checksum")))


def pack_entries(tick: int, version: int, steps: int, checksum: int, contributions: Sequence[Any]) -> bytes:
    """The entries of one tick: each contribution, after the rollouts that were consumed for it."""
    made = []
    for c in contributions:
        for s in c.sources:
            about = s.rollout, s.worker, s.incarnation, Kind.TAKEN, s.fingerprint
            made.append(PACKED.pack(tick, s.tick, version, steps, s.early, 0.0, 0.0, *about))
        about = c.rollout, c.worker, c.incarnation, Kind.APPLIED if c.finite else Kind.DROPPED, c.fingerprint
        made.append(PACKED.pack(tick, c.tick, version, steps, checksum, c.loss, c.norm, *about))
    return b"".join(made)


def checksum_parameters(weights: NDArray[np.float32], begins: tuple[int, ...]) -> bytes:
    """CRC-32 of each parameter (with the zeros that fill its last line), as little-endian numbers."""
    return np.array([crc32(weights[a:b].data) for a, b in pairwise((*begins, len(weights)))], "<u4").tobytes()


class Recorder:
    """Writes entries of `schedule.bin` by position. Each process or thread has one, so it needs no lock.

    Beside it `parameters.bin` has a checksum of each parameter of every hundredth version, at that version's place.
    """

    def __init__(self, path: str | Path) -> None:
        self.fd = open_descriptor(path)
        self.pieces = open_descriptor(Path(path).with_name(PIECES))
        if os.fstat(self.fd).st_size < HEADER:
            write_at(self.fd, MAGIC.ljust(HEADER, b"\0"), 0)

    def write(self, index: int, entries: bytes) -> None:
        """Write packed entries at positions `index`, `index + 1`, …

        Raises:
            OSError: not all could be written; may be tried again.
        """
        write_at(self.fd, entries, HEADER + index * ENTRY.itemsize)

    def write_pieces(self, index: int, checksums: bytes) -> None:
        """Write the checksums of all parameters at position `index`.

        Raises:
            OSError: not all could be written; may be tried again.
        """
        write_at(self.pieces, checksums, index * len(checksums))

    def truncate(self, count: int) -> None:
        """Forget everything after the first `count` entries (a resume from an older checkpoint)."""
        os.ftruncate(self.fd, HEADER + count * ENTRY.itemsize)

    def close(self) -> None:
        """Close the files."""
        os.close(self.fd)
        os.close(self.pieces)


def read_pieces(path: str | Path, index: int, count: int) -> NDArray[np.uint32] | None:
    """The checksums of all `count` parameters at position `index`; None where there are none."""
    file = Path(path).with_name(PIECES)
    raw = file.read_bytes()[4 * count * index : 4 * count * (index + 1)] if file.exists() else b""
    return np.frombuffer(raw, "<u4") if raw and len(raw) == 4 * count else None


def read(path: str | Path, count: int | None = None) -> NDArray[np.void]:
    """The first `count` entries of a record (all of them by default).

    Raises:
        ConfigError: the file is missing, is not a record, or is shorter than `count` entries.
    """
    file = Path(path)
    if not file.exists():
        raise ConfigError(f"{file}: this run was not recorded (record: false, hogwild, an inference server or a GPU)")
    raw = file.read_bytes()
    if raw[: len(MAGIC)] != MAGIC or len(raw) < HEADER:
        raise ConfigError(f"{file}: not a schedule record")
    whole = (len(raw) - HEADER) // ENTRY.itemsize
    if count is not None and whole < count:
        raise ConfigError(f"{file}: holds {whole} entries, the run made {count}; the file is damaged")
    return np.frombuffer(raw, ENTRY, whole if count is None else count, HEADER)


def to_strict_json(value: object) -> Any:
    """Convert values to strict JSON, in which non-finite numbers become strings."""
    if isinstance(value, dict):
        return {k: to_strict_json(v) for k, v in value.items()}
    if isinstance(value, list | tuple):
        return [to_strict_json(v) for v in value]
    return str(value) if isinstance(value, float) and not math.isfinite(value) else value
