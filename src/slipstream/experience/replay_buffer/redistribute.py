"""Redistribution of the replay buffer when a run is resumed with another number of actors."""

from __future__ import annotations

from itertools import pairwise

import numpy as np

from slipstream.experience.replay_buffer.flags import VALID
from slipstream.rollout import Array

CHUNK_BYTES = 2**24  # that are copied at once, as the buffer may not fit into memory twice


def redistribute(saved: dict[str, Array], fields: dict[str, Array], stack: int) -> Array:
    """Split the result of `ReplayBuffer.save` evenly among the actors of an empty buffer, and return their heads.

    With less capacity, each drops its oldest rows. Where an actor's data is split, the next row is in both parts, as a
    transition needs its next observation. Rows whose earlier frames (`stack`) lie in another part become invalid.
    """
    actors, rows = fields["flags"].shape[:2]
    room = saved["flags"].shape[1]
    heads = [int(h) for h in saved["heads"]]
    most = min(room, actors * rows // max(1, sum(head > 0 for head in heads)))
    written = [np.arange(max(0, head - most + 1), head + 1) for head in heads if head]
    actor = np.repeat(np.flatnonzero(heads), [len(w) for w in written])
    row = np.concatenate([*written, np.zeros(0, np.int64)])
    newest = np.zeros(len(row) + 1, bool)  # of who wrote it: holds only what was seen
    newest[np.cumsum([len(w) for w in written], dtype=np.int64) - 1] = True
    bounds = np.linspace(0, len(row), actors + 1).astype(np.int64)
    parts = []
    for begin, end in pairwise(bounds):
        part = np.arange(begin, end if begin == end or newest[end - 1] else end + 1)
        parts.append(part[-rows:])
    chunk_rows = max(1, CHUNK_BYTES // fields["obs"][0, 0].nbytes)
    for i, part in enumerate(parts):
        for start in range(0, len(part), chunk_rows):
            chunk = part[start : start + chunk_rows]
            for name, a in fields.items():
                a[i, start : start + len(chunk)] = saved[name][actor[chunk], row[chunk] % room]
        flags = fields["flags"][i, : len(part)]
        flags[newest[part]] = 0
        flags[-1:] = 0
        begins = np.flatnonzero(np.r_[True, newest[part[:-1]]][: len(part)])
        for at in begins[row[part[begins]] > 0]:
            flags[at : at + stack - 1] &= ~np.uint8(VALID)
    return np.array([max(0, len(p) - 1) for p in parts])
