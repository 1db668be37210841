"""The replay buffer in shared memory: one ring buffer per actor, read without a lock.

A row is one timestep of all of an actor's environments: the observation (the newest frame of a stack), action and
outcome. The row after the newest holds only its observation. Nothing is stored twice: n-step returns, frame stacks and
next observations are assembled at sampling time. Cells are numbered by actor, row and column.

A row is published by the row count (`heads`), which is written last. A reader checks that count again after copying, to
detect overwrites. The parent fills the buffer on resume, so this module does not import torch.
"""

from __future__ import annotations

from copy import copy
from typing import Any

import numpy as np
from numpy.typing import NDArray

from slipstream.config.values import Json
from slipstream.experience.lagrangian import Lagrangian, penalize_rewards
from slipstream.experience.replay_buffer.flags import BEGINS, FLIP, STARTS, TERMINATED, TRUNCATED, VALID, WAITS
from slipstream.experience.replay_buffer.redistribute import redistribute
from slipstream.rollout import Array, Batch, Rollout, Shapes, Source, allocate_aligned, stacked
from slipstream.store.layout import CACHE_LINE, pad_to_cache_line
from slipstream.store.parameters import Store

MAX_JOURNAL_ROLLOUTS = 4096  # rollouts of an actor that the learner may be behind,
MAX_JOURNAL_BYTES = 2**25  # and bytes that they may take where statistics are large
SAVED_FLAGS = "memory.flags"  # among the arrays of a learner's state, if that holds the buffer
TURNS = 3  # in an actor's counters: whether any agent has waited for its turn
HEAD, STEPS, MOMENTS = 4, 5, 6  # in the journal, after the four numbers of a `Source`; the last as float64


def describe_row(arrays: Shapes, stack: int, mask: int, costs: int = 0) -> Shapes:
    """Derive the shapes and dtypes of a buffer row from a rollout's arrays; `mask` is the number of actions."""
    made: Shapes = {name: (arrays[name][0][1:], arrays[name][1]) for name in ("obs", "action", "reward")}
    columns = made["reward"][0]
    made["flags"] = (columns, np.dtype(np.uint8))
    made["mask"] = ((*columns, mask), np.dtype(bool))
    made["version"] = ((), np.dtype(np.int64))  # of the policy that acted
    if arrays["state"][0][1]:  # the hidden state, stored in the first row of each rollout
        made["state"] = arrays["state"]
    if costs:
        made["costs"] = ((*columns, costs), np.dtype(np.float32))
    if "kept_info" in arrays:
        made["kept_info"] = (arrays["kept_info"][0][1:], arrays["kept_info"][1])
    return made


def count_buffer_bytes(row: Shapes, actors: int, rows: int, moments: int = 0) -> int:
    """Count the replay buffer's bytes; `moments` is the size of the statistics that come with each rollout."""
    each = 2 * CACHE_LINE + 8 * (MOMENTS + moments) * count_max_backlog(moments)
    return each * actors + sum(pad_to_cache_line(actors * rows * _count_bytes(*v)) for v in row.values())


def count_max_backlog(moments: int) -> int:
    """Count the rollouts of one actor by which the learner may lag."""
    return min(MAX_JOURNAL_ROLLOUTS, max(64, MAX_JOURNAL_BYTES // (8 * (MOMENTS + moments))))


def _count_bytes(shape: tuple[int, ...], dtype: np.dtype[Any]) -> int:
    return int(np.prod(shape)) * dtype.itemsize


class ReplayBuffer:
    """One process's view of the replay buffer."""

    lagrangian: Lagrangian | None = None

    def __init__(self, store: Store, row: Shapes, stack: int, planar: bool = False) -> None:
        """`row` comes from `describe_row`, `stack` is the frames per observation, and `planar` is as in `stacked`."""
        self.store, self.row, self.stack, self.planar = store, row, stack, planar
        self.actors, self.rows = store.layout.actors, store.layout.replay[0]
        self.columns, self.row_bytes = row["reward"][0][0], sum(_count_bytes(*v) for v in row.values())
        memory, at = store.replay
        # rows written, and environment steps among them, of each actor; a line each
        self.numbers = np.frombuffer(memory, np.int64, 16 * self.actors, at).reshape(self.actors, 16)
        at += 2 * CACHE_LINE * self.actors
        # of each rollout written: from where it is (`Source`), the two numbers above with it, and its statistics
        wide = MOMENTS + store.layout.moments
        self.behind = count_max_backlog(store.layout.moments)
        journal = np.frombuffer(memory, np.int64, wide * self.behind * self.actors, at)
        self.journal = journal.reshape(-1, self.behind, wide)
        at += self.journal.nbytes
        self.fields: dict[str, Array] = {}
        for name, (shape, dtype) in row.items():
            shape = (self.actors, self.rows, *shape)
            made = np.frombuffer(memory, dtype, int(np.prod(shape)), at).reshape(shape)
            self.fields[name] = made
            at += pad_to_cache_line(_count_bytes(shape, dtype))
        self.rings = [{name: a[actor] for name, a in self.fields.items()} for actor in range(self.actors)]
        # by cell; versions are those of rows
        self.flat = {
            n: a.reshape(self.cells // (1 if n != "version" else self.columns), *a.shape[2 + (n != "version") :])
            for n, a in self.fields.items()
        }

    @property
    def cells(self) -> int:
        """The capacity in transitions."""
        return self.actors * self.rows * self.columns

    @property
    def heads(self) -> NDArray[np.int64]:
        """Rows each actor has written so far."""
        return np.asarray(self.numbers[:, 0].copy())

    @property
    def filled(self) -> NDArray[np.int64]:
        """The number of each actor's rows that `fill` has restored."""
        return np.asarray(self.numbers[:, 1].copy())

    @property
    def steps(self) -> NDArray[np.int64]:
        """Environment steps among them."""
        return np.asarray(self.numbers[:, 8].copy())

    def append(self, actor: int, r: Rollout) -> int:
        """Write a rollout's rows; returns their size in bytes. Each actor has one writer at a time."""
        T, rows, head = len(r.action), self.rows, int(self.numbers[actor, 0])
        self.store.fence()  # a reader that sees an overwritten row also sees the new head
        f = self.rings[actor]
        goes_on, before = self._continues_previous_rollout(f, head, r), 0
        if head and not goes_on:  # keep the last next-observation, and end its episode there
            f["flags"][head % rows] = 0
            head += 1
        if not goes_on and not r.starts[0].all():  # earlier frames of the stack, in invalid rows
            before = self.stack - 1
        flags = np.zeros((before + T + 1, self.columns), np.uint8)
        self._set_flags(actor, r, flags[before:])
        at = self._locate_rows(head, len(flags))
        f["obs"][at], f["flags"][at] = r.obs[self.stack - 1 - before :], flags
        head += before
        at = self._locate_rows(head, T)
        if "state" in f:
            f["state"][head % rows] = r.state
        f["action"][at], f["reward"][at], f["version"][at] = r.action, r.reward, r.version
        if "costs" in f:
            f["costs"][at] = r.costs
        if "kept_info" in f:
            f["kept_info"][at] = r.kept_info
        f["mask"][at] = True if r.mask is None else r.mask
        f["mask"][(head + T) % rows] = True if r.mask_after is None else r.mask_after
        self._enter(actor, head + T, r)
        self.store.fence()
        self.numbers[actor, 8] += r.samples
        self.numbers[actor, 0] = head + T
        return T * self.row_bytes

    def _locate_rows(self, first: int, count: int) -> slice | Array:
        """Index successive rows of a ring, by a slice unless they wrap around."""
        start = first % self.rows
        return slice(start, start + count) if start + count <= self.rows else (start + np.arange(count)) % self.rows

    def _set_flags(self, actor: int, r: Rollout, flags: Array) -> None:
        """Set the flags `[T + 1, B]` of a rollout's rows."""
        known = r.valid
        if np.count_nonzero(r.has_bootstrap):  # the final observation of such a step is not kept
            known = known & ~(r.truncated & r.has_bootstrap)
        if (waits := r.waits if r.samples else None) is not None:
            self.numbers[actor, TURNS] = True
        events = {STARTS: r.starts, TERMINATED: r.terminated, TRUNCATED: r.truncated, WAITS: waits, FLIP: r.flip}
        flags[:-1][known] = VALID
        for flag, where in events.items():
            if where is not None and np.count_nonzero(where):
                flags[: len(where)][where] |= flag
        flags[0] |= BEGINS

    def _enter(self, actor: int, head: int, r: Rollout) -> None:
        """Append a rollout to the journal. It becomes visible when the actor's row count is advanced."""
        n, s = int(self.numbers[actor, 2]), r.source or Source(actor, 0, 0, 0)
        if self.journal[actor, n % self.behind, HEAD] <= self.numbers[actor, 0]:
            n += 1  # else the last entry is of an actor that was killed at this point
        steps = int(self.journal[actor, (n - 1) % self.behind, STEPS]) + r.samples
        entry = self.journal[actor, n % self.behind]
        entry[:MOMENTS] = s.incarnation, s.rollout, s.tick, s.fingerprint, head, steps
        entry[MOMENTS:].view(np.float64)[:] = r.moments
        self.store.fence()
        self.numbers[actor, 2] = n

    def read_journal(self, actor: int, after: int, head: int) -> Array:
        """Read the journal `[n, numbers]` of an actor's rollouts, from number `after` up to row `head`."""
        last = int(self.numbers[actor, 2])
        entries = self.journal[actor, np.arange(max(after, last - self.behind) + 1, last + 1) % self.behind]
        return np.asarray(entries[entries[:, HEAD] <= head])

    def is_backlog_full(self, actor: int) -> bool:
        """Whether an actor must wait for the learner to poll its rollouts."""
        return int(self.numbers[actor, 2] - self.store.current.noted[actor]) > self.behind - 4

    def _continues_previous_rollout(self, f: dict[str, Array], head: int, r: Rollout) -> bool:
        """Whether a rollout continues the previous one, rather than coming from a restarted worker or environment."""
        at = head % self.rows
        if not head or f["obs"][at].tobytes() != r.obs[self.stack - 1].tobytes():
            return False
        return [flags & STARTS > 0 for flags in f["flags"][at].tolist()] == list(r.starts[0].tolist())

    def count_expiring_rows(self, steps: int) -> int:
        """Count the oldest rows that may lose a frame while an actor writes `steps` more."""
        return steps + 2 * self.stack  # the row after the newest, frames written before others, frames needed

    def find_oldest_row(self, head: Any, steps: int) -> Any:
        """The oldest row that stays whole while an actor that has written `head` rows writes `steps` more."""
        return np.maximum(head - self.rows + self.count_expiring_rows(steps), 0)

    def locate_cells(self, cells: NDArray[np.int64], heads: NDArray[np.int64]) -> tuple[Array, Array, Array]:
        """Return (actor, absolute row, column) of each cell, at the time when the actors had written `heads` rows."""
        rows, column = np.divmod(cells, self.columns)
        actor, place = np.divmod(rows, self.rows)
        newest = heads[actor] - 1
        return actor, newest - (newest - place) % self.rows, column

    def get_cell_index(self, actor: Array | int, row: Array | int, column: Array | int) -> Any:
        """Return the flat index of a transition's cell."""
        return (actor * self.rows + row % self.rows) * self.columns + column

    def read_rewards(self, cells: Array) -> Array:
        """Return the rewards of cells, less their costs by the present multipliers."""
        rewards: Array = self.flat["reward"][cells]
        if self.lagrangian is None:
            return rewards
        return penalize_rewards(rewards, self.flat["costs"][cells], self.lagrangian.weights)

    def gather(
        self, cells: NDArray[np.int64], heads: NDArray[np.int64], steps: int, gamma: float, weight: Array
    ) -> Batch:
        """The n-step transitions that begin at `cells`; none crosses the end of an episode.

        A return also ends at an invalid row and at the newest row. A waiting agent's step lasts until its next turn,
        and sums the rewards in between.
        """
        turns = bool(self.numbers[:, TURNS].any())
        actor, first, column = self.locate_cells(cells, heads)
        row, alive = first.copy(), np.ones(len(cells), bool)
        reward, discount = np.zeros(len(cells), np.float32), np.ones(len(cells), np.float32)
        for _ in range(steps):
            at = self.get_cell_index(actor, row, column)
            flags = self.flat["flags"][at]
            alive &= ((flags & VALID) > 0) & (row < heads[actor])
            reward += np.where(alive, discount * self.read_rewards(at), 0).astype(np.float32)
            onward = np.where(flags & FLIP, -gamma, gamma) * ((flags & TERMINATED) == 0)
            before, discount = discount, np.where(alive, discount * onward, discount).astype(np.float32)
            row += alive
            alive &= (flags & (TERMINATED | TRUNCATED)) == 0
            if turns:
                self._pass_turns(
                    actor, row, column, heads=heads, alive=alive, reward=reward, discount=discount, before=before
                )
        then = self.get_cell_index(actor, row, column)
        return Batch(
            obs=self.observations(actor, first, column),
            action=self.flat["action"][cells],
            reward=reward,
            discount=discount,
            following=self.observations(actor, row, column),
            mask=self.flat["mask"][then],
            weight=weight,
            error=np.zeros(len(cells), np.float32),
        )

    def _pass_turns(
        self,
        actor: Array,
        row: Array,
        column: Array,
        heads: Array,
        alive: Array,
        reward: Array,
        discount: Array,
        before: Array,
    ) -> None:
        """Advance waiting agents, in place, to their next turn, the episode's end or the newest row.

        `before`: the discount of the step that lasts so long.
        """
        while True:
            at = self.get_cell_index(actor, row, column)
            flags = self.flat["flags"][at]
            waits = np.flatnonzero(alive & (row < heads[actor]) & ((flags & WAITS) > 0))
            if not len(waits):
                return
            reward[waits] += before[waits] * self.flat["reward"][at[waits]]
            discount[waits] *= (flags[waits] & TERMINATED) == 0
            row[waits] += 1
            alive[waits] = (flags[waits] & (TERMINATED | TRUNCATED)) == 0

    def observations(self, actor: Array, row: Array, column: Array) -> Array:
        """The stacked observations at rows `[N]`, without frames of an earlier episode."""
        if self.stack == 1:
            return np.asarray(self.flat["obs"][self.get_cell_index(actor, row, column)])
        places = np.empty((len(row), self.stack), np.int64)
        back = row.copy()
        for k in range(self.stack - 1, -1, -1):
            places[:, k] = at = self.get_cell_index(actor, back, column)
            back -= (self.flat["flags"][at] & STARTS) == 0
        return stacked(self.flat["obs"], places, planar=self.planar)

    def save(self, heads: NDArray[np.int64]) -> dict[str, Array]:
        """Return the contents of the rows up to `heads`, with the observation that follows the last."""
        filled = min(self.rows, int(heads.max(initial=0)) + 1)
        return {"heads": heads, **{name: a[:, :filled] for name, a in self.fields.items()}}

    def fill(self, arrays: dict[str, Array]) -> bool:
        """Load the result of `save`, from any number of actors. If the row format differs, only return False."""
        if any(arrays[n].shape[2:] != a.shape[2:] for n, a in self.fields.items()):
            return False
        actors, filled = arrays["flags"].shape[:2]
        turned = int(arrays["heads"].max(initial=0)) >= filled  # round the ring: its rows lie as in one of that length
        if actors != self.actors or filled > self.rows or (turned and filled != self.rows):
            heads = redistribute(arrays, self.fields, self.stack)
        else:
            heads = arrays["heads"]
            for name, a in self.fields.items():
                a[:, :filled] = arrays[name]
        self.numbers[:, 0] = self.numbers[:, 1] = heads
        self.numbers[:, TURNS] = bool((arrays["flags"] & WAITS).any())
        return True


def make_separate_buffer(store: Store, described: Json) -> Store:
    """Return a view of the store with a separate, empty replay buffer of the form `described`."""
    other = copy(store)
    row, _ = read_row_format(described)
    bytes_ = count_buffer_bytes(row, store.layout.actors, store.layout.replay[0], store.layout.moments)
    other.replay = allocate_aligned((bytes_,), np.dtype(np.uint8)), 0
    return other


def refill(store: Store, described: Json, saved: dict[str, Array]) -> bool:
    """Load the result of `ReplayBatches.save` into a buffer of the form `described`; tell whether it fits."""
    arrays = {k[7:]: v for k, v in saved.items() if k.startswith("memory.")}
    return SAVED_FLAGS in saved and open_replay(store, described).fill(arrays)


def open_replay(store: Store, described: Json) -> ReplayBuffer:
    """Open a store's replay buffer, whose format `describe` gave."""
    return ReplayBuffer(store, *read_row_format(described))


def read_row_format(described: Json) -> tuple[Shapes, int]:
    """Read the row's arrays and the number of stacked frames from the result of `describe`."""
    row = {name: (tuple(shape), np.dtype(dtype)) for name, (shape, dtype) in described["row"].items()}
    return row, described["stack"]


def describe(row: Shapes, stack: int) -> Json:
    """Describe the replay buffer's format as JSON values."""
    return {"stack": stack, "row": {name: [list(shape), str(dtype)] for name, (shape, dtype) in row.items()}}
