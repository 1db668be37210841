"""The learner's source of batches from the replay buffer.

The learner counts environment steps with its next batch (`Slot.applied`, per actor), so a killed learner counts none
twice and loses none. `samples_per_insert` throttles both sides: the learner waits for data, and actors wait for the
learner. Both waits are measured.
"""

from __future__ import annotations

import math
from collections.abc import Callable
from operator import itemgetter
from time import perf_counter
from typing import Any

import numpy as np

from slipstream.config.process_layout import DEVICE_GROUP_UPDATES
from slipstream.config.run import Run
from slipstream.config.seeding import Role
from slipstream.config.values import Json
from slipstream.experience.normalizer import Normalizer, Normalizers
from slipstream.experience.replay_buffer.buffer import MOMENTS, STEPS, ReplayBuffer
from slipstream.experience.replay_buffer.flags import BEGINS, VALID
from slipstream.experience.replay_buffer.samplers import Sampler
from slipstream.experience.replay_buffer.sequences import gather
from slipstream.experience.replay_buffer.transforms import Selection, Transform
from slipstream.exploration.interface import Exploration
from slipstream.rollout import Array, Batch, Drawn, Rollout, Saved, Source
from slipstream.store.counters import Counter, Phase
from slipstream.store.layout import Word, as_memoryview
from slipstream.store.messages import find_active_senders
from slipstream.store.parameters import Store
from slipstream.store.running_stats import merge_each
from slipstream.twins import compiled_twin

WAIT = int(Phase.WAIT)
NO_CELL = -1  # a transition outside the replay buffer, which has no priority
PRESAMPLE_BYTES = 1 << 19  # bytes of the batches that are sampled at once
UPDATES_PER_PRESAMPLE = 16  # batches are sampled ahead by at most a sixteenth of the updates so far
MAX_LEAD_UPDATES, MAX_LEAD_ROUNDS = 128, 16  # see `Limiter.compute_lead`
MAX_PRIORITIZED_PRESAMPLES = (
    16  # the most batches sampled at once under prioritized replay, whose priorities update after the last
)


def count_sample_steps(run: Run) -> int:
    """The number of timesteps that must be written from a sample's first step on."""
    return 1 if run.chain is None else run.chain.burn_in + run.chain.steps + run.n_step - 1


def normalize_batch(by: Normalizer | Normalizers, batch: Drawn, columns: Array) -> None:
    """Normalize observations and rewards in place; `columns` are the environment indices of the samples."""
    if by.obs:
        for seen in batch.seen:
            by.observations(seen, seen, np.resize(columns, len(seen)))
    if by.reward:
        by.scale_rewards(np.atleast_2d(batch.reward), columns)


class Limiter:
    """The rate limiter: how many updates the collected data allows."""

    def __init__(self, run: Run, memory: ReplayBuffer, until: float = math.inf) -> None:
        """`until`: the environment steps beyond which data allows no further updates."""
        self.memory, self.store, self.options, self.until = memory, memory.store, run.replay, until
        round_ = run.algo.rollout_steps * memory.columns * memory.actors
        self.slack = 2 * round_ * self.per_insert / self.options.batch + 1
        self.slack += 2 * DEVICE_GROUP_UPDATES * run.has_owner  # actors see only published updates
        self.total_steps, self.updates_per_step = run.total_steps, self.per_insert / self.options.batch
        lead_steps = (
            0 if run.waits_or_is_expensive else min(MAX_LEAD_ROUNDS * round_, memory.cells // UPDATES_PER_PRESAMPLE)
        )
        self.max_lead = min(MAX_LEAD_UPDATES, lead_steps * self.updates_per_step)
        self.unpublished = 0  # updates that this learner has enqueued on its device
        self.start, self.uncounted = self.options.start, run.first_step  # those steps are not in the buffer
        if run.chain is not None:  # not before one can be sampled
            self.start = max(self.start, count_sample_steps(run) * memory.columns * memory.actors + round_)
        self.rows, self.made = (
            as_memoryview(memory.numbers[:, i]) for i in (0, 8)
        )  # and environment steps, of each actor

    @property
    def per_insert(self) -> float:
        """The replay ratio: samples per inserted transition; 0: unlimited."""
        o = self.options
        return float(o.updates_per_step * o.batch or o.samples_per_insert)

    def count_allowed_updates(self) -> float:
        """Updates that are allowed but not yet made; negative until the buffer holds `start` steps."""
        slot, o = self.store.current, self.options
        steps: int = slot.steps + sum(self.made) - sum(slot.applied.tolist())
        if min(steps, self.count_inserted()) < self.start:
            return -1.0
        if not self.per_insert:
            return 1.0
        updates = slot.version + self.unpublished
        return (min(steps, self.until) - self.uncounted - self.start) * self.per_insert / o.batch - updates

    def compute_lead(self) -> float:
        """Compute the updates for which actors may collect beyond the slack, before the learner has its turn.

        Processes that share a core then seldom hand over. The lead is small while the policy is young, and falls to 0
        at the end, so that the run makes as many updates as without it.
        """
        slot = self.store.current
        left = (self.total_steps - slot.steps) * self.updates_per_step - self.slack
        return max(0.0, min(self.max_lead, slot.version / UPDATES_PER_PRESAMPLE, left / 2))

    def must_actors_wait(self, lead: float = 0.0) -> bool:
        """Whether actors are so far ahead that they wait for the learner."""
        return bool(self.per_insert) and self.options.throttle and self.count_allowed_updates() > self.slack + lead

    def count_inserted(self) -> int:
        """Transitions inserted into the replay buffer, which a resumed run may start without."""
        rows: int = sum(self.rows)
        return rows * self.memory.columns


class Inserter:
    """An actor's end of the replay buffer, in the place of `RolloutRing`."""

    def __init__(self, run: Run, memory: ReplayBuffer, actor: int, arrays: dict[str, Array]) -> None:
        self.memory, self.actor, self.limiter = memory, actor, Limiter(run, memory)
        self.lead, self.is_blocked = 0.0, False
        self.learners = range(memory.actors, memory.actors + run.replay.learners)
        self.rollout = Rollout(**arrays, stack=memory.stack)  # type: ignore[arg-type]

    def full(self) -> bool:
        """Whether the actor must wait before it collects."""
        self.is_blocked = self.limiter.must_actors_wait(0.0 if self.is_blocked else self.lead)
        return self.is_blocked or self.memory.is_backlog_full(self.actor)

    def get_free_rollout(self) -> Rollout:
        """Return the memory into which the actor collects its next rollout."""
        return self.rollout

    def send(self, rollout: Rollout) -> int:
        """Insert a rollout; returns its bytes."""
        size = self.memory.append(self.actor, rollout)
        self.lead = self.limiter.compute_lead()
        if not self.lead or self.limiter.count_allowed_updates() >= self.lead:  # a learner also wakes by itself
            for learner in self.learners:
                if self.memory.store.rows[learner, Counter.PHASE] == WAIT:
                    self.memory.store.bell.ring(learner)
        return size


class ReplayBatches:
    """Samples one learner's batches. With several learners, the first counts the environment steps."""

    def __init__(
        self,
        run: Run,
        store: Store,
        memory: ReplayBuffer,
        sampler: Sampler,
        rng: np.random.Generator,
        sizes: tuple[int, ...] = (),
        index: int = 0,
        transforms: tuple[Transform, ...] = (),
    ) -> None:
        """`sizes` are the parts of moments, `index` the learner's number among the run's processes."""
        self.transforms = transforms
        self.seeds = run.seed, int(Role.NOISE), index
        self.run, self.store, self.row, self.memory, self.sampler = run, store, store.row, memory, sampler
        self.rng, self.sizes, self.counts = rng, sizes, index <= memory.actors
        # While the first learner is held up, the others and the actors would otherwise run on past the budget.
        self.limiter = Limiter(run, memory, math.inf if self.counts else run.total_steps)
        self.progress = 0  # environment steps of the weights that are learned from with
        self.steps_each = 1 if run.chain is None else run.chain.steps  # of what is sampled
        self.each, self.reach = run.replay.batch // self.steps_each, count_sample_steps(run)
        # the flag of rows at which that begins, and how far apart these are
        self.opens = VALID if run.chain is None else BEGINS
        self.apart = 1 if run.chain is None else int(run.algo.rollout_steps)
        self.phases = as_memoryview(store.rows[: memory.actors, Counter.PHASE])
        self.heads = np.zeros(memory.actors, np.int64)  # rows of each actor that the sampler knows
        self.counted = store.current.applied.copy()  # environment steps of each actor
        self.steps, self.seen = self.counted.copy(), store.current.noted.copy()  # steps and rollouts it has looked at
        if not self.counts:  # an entry that it already knows, so that the record shows how far it has polled
            self.seen = np.maximum(self.seen - 1, 0)
        self.new: list[tuple[int, int, Array]] = []  # (actor, `early`, journal) looked at since the last batch
        self.sources: tuple[Source, ...] = ()  # the same with the batch, for the record
        self.taken: tuple[tuple[int, int], ...] = ()
        self.cells = self.actor = self.first = np.zeros(0, np.int64)  # of the batch: where, and which row of whom
        self.rollout = self._make_empty_batch()
        self.drawn: Any = self.rollout  # what was sampled at once
        self.used = 0  # how much of it has been in a batch
        self.places: tuple[Array, ...] = self.cells, self.actor, self.first
        self.td_errors: list[tuple[Array, ...]] = []  # the same with the TD errors of its finished batches
        self.together = 1  # batches drawn at once; all together are a small part of the memory
        if run.chain is None:
            bytes_, batch = 2 * int(np.prod(self.rollout.obs.shape[1:])) * self.rollout.obs.itemsize, run.replay.batch
            self.together = max(1, min(PRESAMPLE_BYTES // (bytes_ * batch), memory.cells // (64 * batch)))
            if not sampler.blind:
                self.together = min(self.together, MAX_PRIORITIZED_PRESAMPLES)

    def _make_empty_batch(self) -> Drawn:
        return self._gather(np.zeros(0, np.int64), np.zeros(0, np.float32))

    def _gather(self, cells: Array, weight: Array) -> Drawn:
        hyper, chain = self.run.algo, self.run.chain
        if chain is None:
            return self.memory.gather(cells, self.heads, self.run.n_step, hyper.gamma, weight)
        return gather(
            self.memory, cells, self.heads, chain=chain, steps=self.run.n_step, gamma=hyper.gamma, weight=weight
        )

    @compiled_twin("workers/updates/bursts.py")
    def collect(self, version: int, stopped: Callable[[], bool]) -> Drawn | None:
        """Sample the next batch, which is empty if it only counts steps. Return None on a stop or a pause."""
        row = self.row
        while True:
            row[Counter.BEAT] += 1
            paused = self.are_actors_paused()  # while actors are paused, this poll sees all data
            row[Counter.PHASE] = Phase.WAIT  # before the poll, so that an actor that sends after it rings
            self.poll()
            if not paused and self.sampler.size and self.limiter.count_allowed_updates() >= 1:
                if self.draw(version):
                    return self.count()
                continue
            if self.new and self.counts:
                return self.pass_by()
            if paused or stopped():
                return None
            begun = perf_counter()
            self.store.bell.wait()
            self.store.spans.add(Counter.T_IDLE, begun)

    def poll(self, early: int = 0) -> None:
        """Tell the sampler of rows that have been written, and of those that are about to be overwritten.

        `early` is for the record, see `Source`.
        """
        if self.limiter.rows.tolist() == self.heads.tolist():  # nothing new, as nearly always
            return
        m, T = self.memory, self.run.algo.rollout_steps
        heads, margin = m.heads, m.count_expiring_rows(2 * T)
        self.store.fence()
        for actor in np.flatnonzero(heads != self.heads).tolist():
            head = int(heads[actor])
            new = m.read_journal(actor, int(self.seen[actor]), head)
            if len(new):  # otherwise an earlier learner polled them, or the parent restored them
                self.seen[actor] += len(new)
                if self.counts:
                    self.steps[actor] = new[-1, STEPS]
                self.new.append((actor, early, new))
            for transform in self.transforms:
                transform.on_insert(actor, int(self.heads[actor]), head)
            known = max(0, int(self.heads[actor]) + 1 - self.reach)  # what begins before could be sampled already
            rows = np.arange(max(known, head - m.rows + margin), head + margin)
            cells = m.get_cell_index(actor, rows[:, None], np.arange(m.columns))
            valid = ((m.flat["flags"][cells] & self.opens) > 0) & (rows + self.reach <= head)[:, None]
            self.sampler.put(cells.ravel(), valid.ravel())
        self.heads = heads
        self.row[Counter.REPLAY_SIZE] = self.sampler.size * self.apart

    def draw(self, version: int) -> bool:
        """Sample a batch; False if a transition was overwritten while it was copied."""
        if self.used >= len(self.places[0]) and not self._draw(version):
            return False
        part = slice(self.used, self.used + self.each)
        self.used = part.stop
        if self.run.chain is None:
            self.rollout = self.drawn.cut(part)
            self.rollout.version, self.rollout.seeds = version, (*self.seeds, version)
        else:
            self.rollout = self.drawn
        self.cells, self.actor, self.first = (a[part] for a in self.places)
        return True

    def _draw(self, version: int) -> bool:
        """Sample this batch and the following ones at once."""
        m, o, hyper, row = self.memory, self.run.replay, self.run.algo, self.row
        done = min(1.0, self.progress / max(1, self.run.total_steps))
        beta = o.beta + (1 - o.beta) * done
        before = self.rng.bit_generator.state
        # early updates would otherwise all come from the buffer's first few transitions
        together = min(self.together, 1 + version // UPDATES_PER_PRESAMPLE)
        cells, weight = self.sampler.sample(self.each, self.rng, beta, together)

        def resample(at: Array) -> None:
            cells[at], weight[at] = self.sampler.sample(len(at), self.rng, beta)

        selection = Selection(cells, self.heads, self.rng, resample)
        for transform in self.transforms:
            transform.select(selection)
        drawn = self._gather(cells, weight)
        replaced = [transform.apply(drawn, selection) for transform in self.transforms if isinstance(drawn, Batch)]
        actor, first, _ = m.locate_cells(cells, self.heads)
        behind = version + np.arange(len(cells)) // self.each - m.fields["version"][actor, first % m.rows]
        self.store.fence()
        if (first < m.find_oldest_row(m.heads[actor], hyper.rollout_steps)).any():
            row[Counter.SAMPLES_AGAIN] += len(cells)
            self.rng.bit_generator.state = before  # undo the sampling, which is not recorded
            return False
        self.drawn, self.places, self.used = drawn, (cells, actor, first), 0
        row[Counter.TAKEN] += len(cells) * self.steps_each
        row[Counter.SAMPLE_AGE] += float((self.heads[actor] - first).sum()) * m.columns * m.actors * self.steps_each
        row[Counter.LAG] += float(behind.sum()) * self.steps_each
        row[Counter.LAG_MAX] = max(row[Counter.LAG_MAX], float(behind.max()))
        for indices in replaced:
            if indices is not None:
                first[indices] = NO_CELL
        return True

    def normalize(self, by: Normalizer | Normalizers, exploration: Exploration | None = None) -> None:
        """Normalize the batch with the current statistics: the replay buffer holds raw values."""
        batch = self.rollout
        # A batch is empty where it only counts steps, as before `replay.start`.
        bonus = exploration.reward_bonus(batch) if exploration is not None and len(self.cells) else None
        normalize_batch(by, batch, self.cells % self.memory.columns)
        if bonus is not None:
            batch.reward += bonus.reshape(batch.reward.shape)

    def pass_by(self) -> Drawn:
        """An empty batch that only counts steps."""
        self.cells, self.rollout = np.zeros(0, np.int64), self._make_empty_batch()
        return self.count()

    def count(self) -> Drawn:
        """Attribute the environment steps that were polled since the last batch to this batch."""
        if not self.new:
            self.sources = self.taken = ()
            return self.rollout
        now, new, self.new = self.steps.copy(), self.new, []
        self.sources = tuple(Source(actor, *n, early) for actor, early, journal in new for n in journal[:, :4].tolist())  # type: ignore[call-arg]
        self.rollout.steps = int((now - self.counted).sum())
        if self.sizes and self.counts:
            self.rollout.moments = moments = np.zeros(sum(self.sizes))
            for _, _, journal in sorted(new, key=itemgetter(0)):  # however often it looked, the sums are the same
                for entry in journal:
                    merge_each(moments, entry[MOMENTS:].view(np.float64), self.sizes)
        self.taken = tuple((int(a), int(now[a])) for a in np.flatnonzero(now != self.counted))
        self.counted = now
        return self.rollout

    def are_actors_paused(self) -> bool:
        """Whether every actor has obeyed a request to pause."""
        control = self.store.control
        return bool(control[Word.RESUME] < control[Word.PAUSE]) and not find_active_senders(self.store).any()

    def is_drained(self) -> bool:
        """Whether the learner is to pause: the actors have, and it has counted all their steps."""
        return self.are_actors_paused() and not self.count_remaining()

    def count_remaining(self) -> int:
        """Count the environment steps that no batch has counted yet, or else the rollouts not yet recorded."""
        if not self.counts:
            return 0
        return int((self.memory.steps - self.counted).sum()) or len(self.new)

    def release(self) -> None:
        """The batch's update was published: turn its TD errors into priorities, and wake the actors."""
        if len(self.cells) and not self.sampler.blind:
            self.td_errors.append((self.cells, self.actor, self.first, self.rollout.error))
            if self.used >= len(self.places[0]):
                self._weigh()
        self._wake_actors()
        self.taken = ()

    def defer_release(self) -> Callable[[], None]:
        """Return the batch's `release`, for a learner that takes further batches before it publishes this one."""
        if len(self.cells) and not self.sampler.blind:
            self.td_errors.append((self.cells, self.actor, self.first, self.rollout.error))
        return self._release_group

    def _release_group(self) -> None:
        self.limiter.unpublished = 0
        if self.td_errors:
            self._weigh()
        self._wake_actors()

    def _wake_actors(self) -> None:
        waiting = [actor for actor, phase in enumerate(self.phases) if phase == WAIT]
        if waiting and not self.limiter.must_actors_wait():  # a needless wake-up costs more than an update
            for actor in waiting:
                self.store.bell.ring(actor)

    def _weigh(self) -> None:
        """Update the priorities from the TD errors of all batches that were sampled together."""
        self.poll(early=1)
        cells, actor, first, error = (np.concatenate(a) for a in zip(*self.td_errors, strict=True))
        self.td_errors = []
        # Cells that the sampler has evicted since may hold other transitions.
        there = first >= self.memory.find_oldest_row(self.heads[actor], 2 * self.run.algo.rollout_steps)
        self.sampler.update(cells[there], error[there])

    def save(self) -> Saved:
        """The state for a resume. The parent saves the rows of a buffer that exceeds `replay.save_mib`."""
        if not self.counts:  # the first has it
            return {"memory": False}, {}
        arrays = {f"sampler.{k}": v for k, v in self.sampler.save().items()}
        arrays["memory.heads"] = self.heads
        if self.used < len(self.places[0]):
            rest = slice(self.used, None)
            arrays |= {f"drawn.{k}": v for k, v in vars(self.drawn.cut(rest)).items() if isinstance(v, np.ndarray)}
            arrays |= {f"places.{i}": a[rest] for i, a in enumerate(self.places)}
        if self.td_errors:
            arrays |= {f"judged.{i}": np.concatenate(a) for i, a in enumerate(zip(*self.td_errors, strict=True))}
        whole = arrays | {f"memory.{k}": v for k, v in self.memory.save(self.heads).items()}
        for state in (whole, arrays):
            if sum(a.nbytes for a in state.values()) <= self.run.replay.save_mib * 2**20:
                return {"memory": True, "rows": self.memory.rows}, state
        return {"memory": False}, {}

    def restore(self, values: Json, arrays: dict[str, Array]) -> None:
        """Continue from `save`, once the parent has refilled the replay buffer.

        If the ring buffers' length changed, the sampler treats all transitions as new.
        """
        there = values.get("memory") and np.array_equal(self.memory.filled, arrays["memory.heads"])
        if there and values["rows"] == self.memory.rows:
            self.sampler.restore({k[8:]: v for k, v in arrays.items() if k.startswith("sampler.")})
            self.heads = arrays["memory.heads"].copy()
            for transform in self.transforms:
                for actor, head in enumerate(self.heads.tolist()):
                    transform.on_insert(actor, 0, head)
            if "places.0" in arrays:
                drawn: Json = {k[6:]: v for k, v in arrays.items() if k.startswith("drawn.")}
                self.drawn = Batch(**drawn)
                self.places, self.used = tuple(arrays[f"places.{i}"] for i in range(3)), 0
            if "judged.0" in arrays:
                self.td_errors = [tuple(arrays[f"judged.{i}"] for i in range(4))]
