"""A worker's time accounting: totals in its counters, and with `--trace` every span in a file.

The file is a memory-mapped ring buffer of 32-byte records: a write is one copy, it survives a kill, and the oldest
records are overwritten.
"""

from __future__ import annotations

import mmap
import os
import struct
from collections.abc import Callable
from pathlib import Path
from time import perf_counter

import numpy as np
from numpy.typing import NDArray

from slipstream.store.counters import Counter
from slipstream.system.files import open_descriptor
from slipstream.system.shared_memory import allocate
from slipstream.warning import warn

SPAN = np.dtype(
    [
        ("begun", "<f8"),  # seconds of perf_counter, one clock for all processes of a machine
        ("ended", "<f8"),
        ("version", "<i8"),  # pulled, learned from or made
        ("amount", "<i4"),  # staleness of an update; environment steps of a rollout
        ("what", "<u4"),  # the Counter that the time was added to
    ]
)
PACKED = struct.Struct("<ddqiI")  # one SPAN
MAGIC = b"SLIPSPA1"
HEADER = 64  # bytes: magic, number of spans ever written
MAX_SPANS = 1 << 18  # spans in a file: 8 MiB
WAIT, BLOCKED = int(Counter.T_WAIT), int(Counter.T_BLOCKED)


def get_trace_path(directory: Path, index: int, incarnation: int) -> Path:
    """Return the path of the spans of one incarnation of a worker."""
    return directory / "workers" / f"{index}-{incarnation}.spans"


class SpanRing:
    """The file of one incarnation of a worker, for its one writer."""

    def __init__(self, path: Path) -> None:
        """Make it.

        Raises:
            OSError: there is no room for all of it (a mapped file must not run out of room later).
        """
        size = HEADER + MAX_SPANS * SPAN.itemsize
        fd = open_descriptor(path)
        try:
            os.ftruncate(fd, 0)
            allocate(fd, size)
            self.memory = mmap.mmap(fd, size)
        except OSError:
            os.unlink(path)
            raise
        finally:
            os.close(fd)
        self.numbers = memoryview(self.memory).cast("q")
        self.count = 0
        self.memory[:8] = MAGIC

    def write(self, what: int, begun: float, ended: float, version: int, amount: int) -> None:
        """Add a span; it counts once it is whole."""
        at = HEADER + self.count % MAX_SPANS * 32
        PACKED.pack_into(self.memory, at, begun, ended, version, amount, what)
        self.count += 1
        self.numbers[1] = self.count


class Spans:
    """Books the time of one worker."""

    def __init__(self, row: memoryview[float] | NDArray[np.float64]) -> None:
        """`row` has the worker's counters, to which the spans add their seconds."""
        self.row = row
        self.ring: SpanRing | None = None

    def add(self, what: int, begun: float, version: int = 0, amount: int = 0) -> float:
        """Add the time since `begun` to the counter `what`, and return the current time.

        Waiting for other processes (`T_BLOCKED`) is part of all waiting (`T_WAIT`).
        """
        now = perf_counter()
        self.row[what] += now - begun
        if what == BLOCKED:
            self.row[WAIT] += now - begun
        if self.ring is not None:
            self.ring.write(what, begun, now, version, amount)
        return now

    def keep(self, file: Path, log: Callable[..., None]) -> None:
        """Write all further spans to `file`. If the disk is full, the run continues without a trace."""
        try:
            self.ring = SpanRing(file)
        except OSError as e:
            warn(
                "option",
                f"no trace of this worker, which needs {MAX_SPANS * SPAN.itemsize >> 20} MiB: {e.strerror}",
                log,
            )


def read(file: Path) -> tuple[NDArray[np.void], int]:
    """Read a file's spans in the order of their ends, and the number lost. Its writer may be running or dead."""
    with file.open("rb") as f:
        head = f.read(HEADER)
        whole = int.from_bytes(head[8:16], "little") if head[:8] == MAGIC else 0
        spans = np.fromfile(f, SPAN, MAX_SPANS)
        f.seek(8)
        now = int.from_bytes(f.read(8), "little")  # what was overwritten while we read is left out, and one half done
    first = max(0, now - MAX_SPANS + 1)
    return spans[np.arange(first, max(first, whole)) % MAX_SPANS], first
