"""Dynamically named metrics: the terms of an algorithm's loss, and numeric entries of `info`.

Each worker adds to its own sums in shared memory; a name gets its index on first use.
"""

from __future__ import annotations

from collections.abc import Callable
from zlib import crc32

from slipstream.store.layout import MAX_NAMES, NAME_BYTES, Word
from slipstream.store.parameters import Store

INFO = "info/"  # the prefix of metrics from `info`; all others are loss terms
MULTIPLIER = "multiplier_"  # the prefix of a constraint's Lagrange multiplier, among those terms
FOR_INFO = MAX_NAMES - 64  # the rest is kept for loss terms


class NamedNumbers:
    """One worker's sums and counts of dynamically named metrics."""

    def __init__(self, store: Store | None = None, warn: Callable[[str], None] = lambda text: None) -> None:
        """Without a store, as in a deterministic replay, the metrics are discarded."""
        self.store, self.warn, self.full = store, warn, False
        self.places: dict[str, int] = {}

    def add(self, name: str, value: float, count: float = 1.0) -> None:
        """Add a number, or the sum of `count` of them."""
        if self.store is None:
            return
        place = self.find_index(name)
        if place >= 0:
            sums = self.store.named
            sums[2 * place] += value
            sums[2 * place + 1] += count

    def find_index(self, name: str) -> int:
        """Return the index of a metric, or -1 if the table is full."""
        if name not in self.places:
            if (
                self.full and len(self.places) > 4 * MAX_NAMES and name.startswith(INFO)
            ):  # names may be new at every step
                return -1
            self.places[name] = self._register_name(name)
            if self.places[name] < 0 and not self.full:
                self.full = True
                self.warn(f"a run has room for {FOR_INFO} metrics; {name!r} and further names are left out")
        return self.places[name]

    def _register_name(self, name: str) -> int:
        store = self.store
        assert store is not None
        text = (whole := name.encode(errors="replace").replace(b"\0", b"?")).decode()
        if len(whole) > NAME_BYTES:  # a checksum keeps names with the same beginning apart
            text = f"{whole[: NAME_BYTES - 9].decode(errors='ignore')}-{crc32(whole):08x}"
        store.lock.acquire()
        try:
            there = list_names(store)
            if text in there:
                return there.index(text)
            place = len(there)
            if place >= (FOR_INFO if name.startswith(INFO) else MAX_NAMES):
                return -1
            at = store.names + place * NAME_BYTES
            store.memory[at : at + NAME_BYTES] = text.encode().ljust(NAME_BYTES, b"\0")
            store.fence()
            store.control[Word.NAMES] = place + 1  # last: a worker killed before has written nothing
            return place
        finally:
            store.lock.release()


def list_names(store: Store) -> list[str]:
    """List the registered metric names in the order of their indices."""
    count = int(store.control[Word.NAMES])
    store.fence()
    raw = store.memory[store.names : store.names + count * NAME_BYTES]
    return [raw[i * NAME_BYTES : (i + 1) * NAME_BYTES].rstrip(b"\0").decode() for i in range(count)]
