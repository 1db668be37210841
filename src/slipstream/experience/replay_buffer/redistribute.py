"""Redistribution of the replay buffer when a run is resumed with another number of actors."""

from __future__ import annotations

from itertools import pairwise

import numpy as np

from slipstream.experience.replay_buffer.flags import VALID
from slipstream.rollout import Array


def redistribute(saved: dict[str, Array], actors: int, rows: int, stack: int) -> dict[str, Array]:
    """Split the result of `ReplayBuffer.save` evenly among `actors` with `rows` rows each.

    With less capacity, each drops its oldest rows. Where an actor's data is split, the next row is in both parts, as a
    transition needs its next observation. Rows whose earlier frames (`stack`) lie in another part become invalid.
    """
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
    filled = max(map(len, parts))
    made = {n: np.zeros((actors, filled, *a.shape[2:]), a.dtype) for n, a in saved.items() if n != "heads"}
    for i, part in enumerate(parts):
        for name, a in made.items():
            a[i, : len(part)] = saved[name][actor[part], row[part] % room]
        flags = made["flags"][i, : len(part)]
        flags[newest[part]] = 0
        flags[-1:] = 0
        begins = np.flatnonzero(np.r_[True, newest[part[:-1]]][: len(part)])
        for at in begins[row[part[begins]] > 0]:
            flags[at : at + stack - 1] &= ~np.uint8(VALID)
    return {"heads": np.array([max(0, len(p) - 1) for p in parts]), **made}
