"""The actors' side of the inference server: requests and responses in shared memory.

Each actor has a mailbox for one request: observations, hidden states and episode starts. The server keeps no state,
so nothing is lost if it is killed; without a server an actor runs its own network.
"""

from __future__ import annotations

from time import perf_counter
from typing import Any

import numpy as np

from slipstream.experience.rollout_queue import count_slot_bytes, view_arrays
from slipstream.rollout import Array, Form, Forward, Shapes
from slipstream.store.counters import Counter, Phase
from slipstream.store.layout import CACHE_LINE, Snapshot, as_memoryview
from slipstream.store.messages import Tally
from slipstream.store.parameters import Store


def get_mailbox_shapes(env: Form, rows: int, outputs: int, state: int, dtype: Any) -> Shapes:
    """Return the shapes of a request (`obs`, `before`, `starts`) and of its response (`params`, `after`)."""
    f = np.dtype(np.float32)
    return {
        "obs": ((rows, *env.shape), np.dtype(dtype)),
        "before": ((rows, state), f),
        "starts": ((rows,), np.dtype(bool)),
        "params": ((rows, outputs), f),
        "after": ((rows, state), f),
    }


def count_mailbox_bytes(arrays: Shapes) -> int:
    """Bytes of a mailbox."""
    return 2 * CACHE_LINE + count_slot_bytes(arrays, 0)


class Mailbox:
    """Questions of one actor, one at a time, numbered from 1; either end may be opened again at any time."""

    def __init__(self, store: Store, actor: int, arrays: Shapes) -> None:
        origin = store.questions + actor * store.layout.questions
        self.tally = Tally(store, actor, origin, 1, hub=store.layout.workers - 1)
        self.numbers = as_memoryview(np.frombuffer(store.memory, np.int64, 2, origin + 2 * CACHE_LINE))
        self.time = as_memoryview(np.frombuffer(store.memory, np.float64, 1, origin + 2 * CACHE_LINE + 16))
        made = view_arrays(store.memory, origin + 3 * CACHE_LINE, arrays)
        self.obs, self.before, self.starts = made["obs"], made["before"], made["starts"]
        self.params, self.after = made["params"], made["after"]

    # -- the actor's end ---------------------------------------------------------------------------

    def ask(self, obs: Array, state: Array, starts: Array, least: int) -> int:
        """Post a request for the weights of tick `least` or later ones, and return its number."""
        number = self.tally.next
        self.obs[:], self.before[:], self.starts[:] = obs, state, starts
        self.numbers[0], self.time[0] = least, perf_counter()
        self.tally.publish(number)
        return number

    def is_answered(self, number: int) -> bool:
        """Whether this question has its answer: `params`, `after` and `version`."""
        there = int(self.tally.tail[0]) == number
        if there:
            self.tally.store.fence()
        return there

    @property
    def version(self) -> int:
        """Version of the weights that gave the answer."""
        return int(self.numbers[1])

    # -- the server's end --------------------------------------------------------------------------

    def get_pending_request(self) -> int:
        """Return the number of the request that awaits a response, or 0."""
        number = int(self.tally.head[0])
        if number == self.tally.tail[0]:
            return 0
        self.tally.store.fence()
        return number

    @property
    def least(self) -> int:
        """The tick of the oldest weights that may answer."""
        return int(self.numbers[0])

    @property
    def since(self) -> float:
        """The time of the request, in seconds of `perf_counter`."""
        return float(self.time[0])

    def answer(self, number: int, params: Array, after: Array, version: int) -> None:
        """Post the response. If its actor no longer waits for it, the next response overwrites it."""
        self.params[:], self.after[:], self.numbers[1] = params, after, version
        self.tally.acknowledge(number)


class Asking:
    """A collector's policy that uses the inference server, or the local network while the server is down."""

    def __init__(self, store: Store, box: Mailbox, snapshot: Snapshot, alone: Forward) -> None:
        """`alone` is the actor's own forward function, which uses the weights of `snapshot`."""
        self.store, self.row, self.box, self.snapshot, self.alone = store, store.row, box, snapshot, alone
        self.server = as_memoryview(store.rows[-1])
        self.oldest = -1  # version that has acted since this was set to -1

    def __call__(self, obs: Array, state: Array, starts: Array) -> tuple[Array, Array]:
        """Distribution parameters `[B, P]` and the state after, `[B, S]`."""
        box, number = self.box, 0
        while not self.away:
            if not number:
                number = box.ask(obs, state, starts, self.snapshot.tick)
            elif box.is_answered(number):
                self._record_version(box.version)
                return box.params.copy(), box.after.copy()
            self.row[Counter.BEAT] += 1
            self.store.bell.wait()
        self.row[Counter.ALONE] += len(obs)
        self._record_version(self.snapshot.version)
        return self.alone(obs, state, starts)

    @property
    def away(self) -> bool:
        """Whether there is no server: it has ended, or its successor is starting. The first one is waited for."""
        phase, beat = self.server[Counter.PHASE], self.server[Counter.BEAT]
        return bool(phase == Phase.LEFT or (phase == Phase.STARTING and beat))

    def _record_version(self, version: int) -> None:
        self.oldest = version if self.oldest < 0 else min(self.oldest, version)
