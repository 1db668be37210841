"""Finished episodes on their way from a worker to the parent: their numbers, and their last `info` as JSON."""

from __future__ import annotations

import json
from collections.abc import Sequence

from slipstream.config.values import METRICS_KEY, Json
from slipstream.store.counters import EPISODE_RING_SIZE, Counter
from slipstream.store.layout import EPISODE_FIELDS, INFO_BYTES
from slipstream.store.parameters import Store
from slipstream.verdict.metrics import METRIC_ERRORS_KEY

NUMBERS = EPISODE_FIELDS - 2
LARGEST = INFO_BYTES // 8  # bytes of one info
TOO_LARGE = json.dumps({"omitted": f"this info has more than {LARGEST:,} bytes as JSON"}).encode()
OVERWRITTEN = json.dumps({"omitted": "later infos have overwritten this one before it was read"}).encode()


def encode(info: Json | None) -> bytes:
    """Encode an episode's `info` for `write`."""
    text = json.dumps(info).encode() if info else b""
    if len(text) > LARGEST and info and METRICS_KEY in info:
        metrics = {key: info[key] for key in (METRICS_KEY, METRIC_ERRORS_KEY) if key in info}
        text = json.dumps(json.loads(TOO_LARGE) | metrics).encode()
    return text if len(text) <= LARGEST else TOO_LARGE


def write(store: Store, worker: int, index: int, numbers: Sequence[float], info: bytes) -> None:
    """Store a worker's episode with this index; the caller then advances `EPISODE_HEAD`."""
    start = _end(store, worker, index - 1)
    if start % INFO_BYTES + len(info) > INFO_BYTES:
        start += -start % INFO_BYTES
    if info:
        store.infos[worker].data[start % INFO_BYTES :][: len(info)] = info
    store.rings[worker, index % EPISODE_RING_SIZE] = *numbers, start, len(info)
    store.fence()


def read_info(store: Store, worker: int, index: int) -> bytes:
    """The encoded info of a published episode; empty if it has none."""
    start, size = map(int, store.rings[worker, index % EPISODE_RING_SIZE, NUMBERS:])
    if not size:
        return b""
    info = store.infos[worker, start % INFO_BYTES :][:size].tobytes()
    store.fence()
    # the episode that is being written may skip to the buffer's start, and fill as much again
    written = _end(store, worker, int(store.rows[worker, Counter.EPISODE_HEAD]) - 1) + 2 * LARGEST
    return info if written - start <= INFO_BYTES else OVERWRITTEN


def _end(store: Store, worker: int, index: int) -> int:
    episode = store.rings[worker, index % EPISODE_RING_SIZE]
    return int(episode[NUMBERS] + episode[NUMBERS + 1])
