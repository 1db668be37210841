"""The rollout queue from actors to the learner: a ring buffer per actor in shared memory.

An actor collects directly into its next free slot, and the learner's copy into its batch is the only one. Rollouts are
numbered from 1, and the last consumed number is stored with the weights (`Slot.applied`), so a restarted learner
continues with exactly the unconsumed rollouts.
"""

from __future__ import annotations

from collections.abc import Callable
from time import perf_counter
from typing import Any, cast

import numpy as np
from numpy.typing import NDArray

from slipstream.config.registry import find_algorithm
from slipstream.config.run import Run
from slipstream.config.values import Json
from slipstream.rollout import Array, Rollout, Shapes, Source, allocate_aligned
from slipstream.store.counters import Counter, Phase
from slipstream.store.layout import CACHE_LINE, Word, as_memoryview, pad_to_cache_line
from slipstream.store.messages import Tally, find_active_senders
from slipstream.store.parameters import Store
from slipstream.store.running_stats import merge_each

HEADER_WORDS = 8  # int64 of a slot's head: see `send`
AT_THE_END = ("mask_after", "epsilon")  # of a rollout for Q-learning; its collector has arrays of its own for them


def count_slot_bytes(arrays: Shapes, moments: int) -> int:
    """Bytes of a rollout in a ring."""
    return pad_to_cache_line(8 * HEADER_WORDS) + pad_to_cache_line(8 * moments) + count_array_bytes(arrays)


def count_array_bytes(arrays: Shapes) -> int:
    """Count the bytes of arrays that lie as `view_arrays` has them."""
    return sum(pad_to_cache_line(_count_bytes(*form)) for form in arrays.values())


def get_column_axis(name: str) -> int:
    """Return the axis of the environments in an array of a rollout."""
    return 0 if name in ("state", *AT_THE_END) else 1


def widen_shapes(arrays: Shapes, rollouts: int) -> Shapes:
    """Return the arrays of so many rollouts whose columns lie side by side."""
    widened: Shapes = {}
    for name, (shape, dtype) in arrays.items():
        axis = get_column_axis(name)
        widened[name] = (*shape[:axis], shape[axis] * rollouts, *shape[axis + 1 :]), dtype
    return widened


def _count_bytes(shape: tuple[int, ...], dtype: np.dtype[Any]) -> int:
    return int(np.prod(shape)) * dtype.itemsize


def view_arrays(memory: Any, at: int, arrays: Shapes) -> dict[str, Array]:
    """Views of arrays that lie one after the other in memory, from byte `at` on."""
    made: dict[str, Array] = {}
    for name, (shape, dtype) in arrays.items():
        made[name] = np.frombuffer(memory, dtype, int(np.prod(shape)), at).reshape(shape)
        at += pad_to_cache_line(_count_bytes(shape, dtype))
    return made


def _locate_ring(store: Store, actor: int) -> int:
    depth, size = store.layout.rollouts
    return store.rollouts + actor * (2 * CACHE_LINE + depth * size)


def open_rollout_tally(store: Store, actor: int) -> Tally:
    """Open the two positions of an actor's ring."""
    return Tally(store, actor, _locate_ring(store, actor), store.layout.rollouts[0])


class RolloutRing:
    """Rollouts of one actor in shared memory; either end may be opened again at any time."""

    def __init__(self, store: Store, actor: int, arrays: Shapes, stack: int) -> None:
        self.store, layout = store, store.layout
        depth, size = layout.rollouts
        origin = _locate_ring(store, actor)
        self.tally = open_rollout_tally(store, actor)
        self.slots: list[Rollout] = []
        self.numbers: list[Any] = []
        self.moments: list[NDArray[np.float64]] = []
        self.masks: list[Array | None] = []
        self.ends: list[dict[str, Array]] = []
        for i in range(depth):
            at, memory = origin + 2 * CACHE_LINE + i * size, store.memory
            self.numbers.append(as_memoryview(np.frombuffer(memory, np.int64, HEADER_WORDS, at)))
            at += pad_to_cache_line(8 * HEADER_WORDS)
            self.moments.append(np.frombuffer(memory, np.float64, layout.moments, at))
            at += pad_to_cache_line(8 * layout.moments)
            made = view_arrays(memory, at, arrays)
            self.masks.append(made.get("mask"))
            self.ends.append({name: made[name] for name in AT_THE_END if name in made})
            self.slots.append(Rollout(**cast(Any, made), stack=stack))

    # -- the actor's end ---------------------------------------------------------------------------

    def full(self, spare: int = 0) -> bool:
        """Tell whether the ring lacks room for another rollout, beside `spare` slots that stay free."""
        return self.tally.in_flight >= self.tally.depth - spare

    def get_free_rollout(self) -> Rollout:
        """Return the slot of the next rollout. The caller has waited for room."""
        return self.slots[self.tally.next % self.tally.depth]

    def send(self, rollout: Rollout) -> int:
        """Publish a rollout that has been collected into `get_free_rollout()`; returns its bytes."""
        number = self.tally.next
        i = number % self.tally.depth
        mine, mask = self.slots[i], self.masks[i]
        if rollout is not mine:
            raise ValueError("a rollout was sent that had not been collected into the ring")
        s = rollout.source or Source(self.tally.worker, 0, 0, 0)
        values = (
            number,
            rollout.version,
            rollout.samples,
            int(rollout.mask is not None),
            s.incarnation,
            s.rollout,
            s.tick,
            s.fingerprint,
        )
        for j, value in enumerate(values):
            self.numbers[i][j] = value
        self.moments[i][:] = rollout.moments
        if mask is not None and rollout.mask is not None and rollout.mask is not mask:
            mask[:] = rollout.mask
        for name, array in self.ends[i].items():
            array[:] = True if vars(rollout)[name] is None else vars(rollout)[name]
        self.tally.publish(number)
        return self.store.layout.rollouts[1]

    # -- the learner's end -------------------------------------------------------------------------

    def get_version(self, number: int) -> int:
        """Version of the policy that collected a rollout that has arrived."""
        return int(self.numbers[number % self.tally.depth][1])

    def receive(self, number: int) -> Rollout:
        """Return a rollout that has arrived, as views of the ring that stay valid until it is acknowledged."""
        i = number % self.tally.depth
        n = self.numbers[i]
        if n[0] != number:
            raise ValueError(f"rollout {number} is not where it was sent to (found {n[0]})")
        r = self.slots[i]
        r.version, r.samples, r.moments = int(n[1]), int(n[2]), self.moments[i]
        r.mask = self.masks[i] if n[3] else None
        r.source = Source(self.tally.worker, n[4], n[5], n[6], n[7])
        return r


class RolloutQueue:
    """The learner's source of batches: all actors' rollouts, oldest policy first."""

    def __init__(
        self,
        run: Run,
        store: Store,
        arrays: Shapes,
        stack: int,
        shape: tuple[int, ...],
        sizes: tuple[int, ...],
        rng: np.random.Generator,
        in_place: bool = False,
    ) -> None:
        """`arrays` are those of a rollout, `shape` that of an observation, `sizes` the parts of moments.

        `in_place`: the frames are on a device, so a batch's `obs` has only the last ones.
        """
        self.run, self.store, self.row, self.rng, self.shape, self.sizes = run, store, store.row, rng, shape, sizes
        self.rings = [RolloutRing(store, a, arrays, stack) for a in range(store.layout.actors)]
        # The number of each actor's last rollout that has been seen. A device releases rollouts before it publishes.
        self.seen = [max(int(n), ring.tally.tail[0]) for n, ring in zip(store.current.applied, self.rings, strict=True)]
        self.versions = [0] * len(self.rings)  # of that rollout
        self.queue: list[tuple[int, int, int]] = []  # (version, actor, number) that have arrived
        # (actor, number) in the batch; at first what a learner consumed that died before it acknowledged
        self.taken = tuple((a, n) for a, n in enumerate(self.seen) if n > self.rings[a].tally.tail[0])
        self.release()
        self.sources: tuple[Source, ...] = ()  # the same for the record
        (steps, columns), dtype = arrays["reward"][0], arrays["obs"][1]
        if in_place:
            arrays = arrays | {"obs": ((1, *arrays["obs"][0][1:]), dtype)}
        elif not (run.has_owner and find_algorithm(run.algorithm).takes_tensors):  # the loss needs whole observations
            arrays, stack = arrays | {"obs": ((steps + 1, columns, *shape), dtype)}, 1
        made = {name: allocate_aligned(*form) for name, form in widen_shapes(arrays, run.batch_rollouts).items()}
        self.room = Rollout(**cast(Any, made), stack=stack)
        self.rollout = self.room  # the batch

    def collect(self, version: int, stopped: Callable[[], bool]) -> Rollout | None:
        """Return the next batch, or None if `stopped()` or if the queue is empty and no actor will send more for now.

        It is overwritten by the next call.
        """
        row = self.row
        while True:
            row[Counter.BEAT] += 1
            count = self.count_ready(version)
            if count:
                return self.take(version, count)
            if stopped() or self.is_drained():
                return None
            row[Counter.PHASE] = Phase.WAIT
            begun = perf_counter()
            self.store.bell.wait()
            self.store.spans.add(Counter.T_IDLE, begun)

    def poll(self) -> None:
        """Register the rollouts that have arrived."""
        for actor, ring in enumerate(self.rings):
            while ring.tally.has_arrived(self.seen[actor]):
                self.seen[actor] += 1
                # An actor's rollouts stay in order, also where a device's successor begins with older weights.
                self.versions[actor] = max(self.versions[actor], ring.get_version(self.seen[actor]))
                self.queue.append((self.versions[actor], actor, self.seen[actor]))
        self.queue.sort()

    def count_ready(self, version: int) -> int:
        """The number of rollouts to learn from now; 0 to wait.

        Rollouts are consumed in the order of their versions, and none in flight may exceed `max_lag` by its turn. If
        one that is still being collected would, the learner waits until it fits into this batch.
        """
        s, rows = self.run.split, self.store.rows[: self.store.layout.actors]
        # Read the collecting actors before the arrivals: a rollout sent in between would be in neither.
        collecting = rows[rows[:, Counter.PHASE] == Phase.COLLECT, Counter.PULLED]
        self.store.fence()
        self.poll()
        count = min(len(self.queue), s.batch)
        if count < s.batch and find_active_senders(self.store).any():
            return 0
        if not len(collecting):  # waiting helps no rollout that has arrived late, as one from another node may
            return count
        under_way = sorted([*(v for v, *_ in self.queue[count:]), *collecting])
        ahead = version + self.run.updates_per_batch
        late = [ahead + i // s.batch * self.run.updates_per_batch - v > s.max_lag for i, v in enumerate(under_way)]
        return 0 if any(late) else count

    def are_actors_paused(self) -> bool:
        """Whether every actor has obeyed a request to pause."""
        control = self.store.control
        return bool(control[Word.RESUME] < control[Word.PAUSE]) and not find_active_senders(self.store).any()

    def is_drained(self) -> bool:
        """Whether the learner is to pause: the actors have, and it has learned from all that they sent."""
        return self.are_actors_paused() and not self.count_remaining()

    def take(self, version: int, count: int) -> Rollout:
        """Copy the first `count` of the queue into the batch."""
        chosen, self.queue = self.queue[:count], self.queue[count:]
        row, parts = self.row, []
        for behind, actor, number in chosen:
            parts.append(self.rings[actor].receive(number))
            row[Counter.TAKEN] += 1
            row[Counter.LAG] += max(0, version - behind)
            row[Counter.LAG_MAX] = max(row[Counter.LAG_MAX], version - behind)
        self.taken = tuple((actor, number) for _, actor, number in chosen)
        self.rollout = concatenate_rollouts(parts, self.room, self.sizes)
        self.sources = self.rollout.sources
        return self.rollout

    def release(self) -> None:
        """Return the batch's rollout slots to their actors, after its updates have been published."""
        for actor, number in self.taken:
            self.rings[actor].tally.acknowledge(number)
        self.taken = ()

    def defer_release(self) -> Callable[[], None]:
        """Return the batch's `release`, for a learner that takes the next batch before it publishes this one."""
        taken = self.taken

        def release() -> None:
            newer, self.taken = self.taken, taken
            self.release()
            self.taken = () if newer is taken else newer

        return release

    def count_remaining(self) -> int:
        """Rollouts that have arrived and were not learned from."""
        self.poll()
        return len(self.queue)


def concatenate_rollouts(parts: list[Rollout], room: Rollout, sizes: tuple[int, ...]) -> Rollout:
    """Concatenate the columns of `parts` into the memory of `room`, or into its first columns."""
    columns = [len(p.state) for p in parts]
    ends = np.cumsum(columns)
    made: Json = {"mask": room.mask} if any(p.mask is not None for p in parts) else {}
    made |= {n: a for n, a in vars(room).items() if isinstance(a, np.ndarray) and n not in ("moments", "mask")}
    made = {name: a[: ends[-1]] if get_column_axis(name) == 0 else a[:, : ends[-1]] for name, a in made.items()}
    moments = np.zeros_like(parts[0].moments)
    for part, begin, end in zip(parts, ends - columns, ends, strict=True):
        for name, to in made.items():
            source = getattr(part, name)
            if get_column_axis(name) == 0:
                to[begin:end] = source
            elif name == "obs" and room.stack < part.stack:
                part.observations(out=to[:, begin:end])
            elif name == "obs":
                to[:, begin:end] = source[-len(to) :]
            else:
                to[:, begin:end] = True if source is None else source  # no mask: all is allowed
        merge_each(moments, part.moments, sizes)
    return Rollout(
        **made,
        stack=room.stack,
        version=min(p.version for p in parts),
        samples=sum(p.samples for p in parts),
        moments=moments,
        sources=tuple(p.source for p in parts if p.source is not None),
    )
