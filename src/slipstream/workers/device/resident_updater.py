"""Updates from rollouts that lie on the device, as CUDA graphs.

The host enqueues a batch, which is then in flight, and goes on to the next. When it finds a batch finished, it reads
the metrics, offers the weights to the server, and returns the rollouts' slots to the actors. The store gets the whole
state from time to time, and the successor of a killed owner continues from there.
"""

from __future__ import annotations

from collections import deque
from collections.abc import Callable
from dataclasses import dataclass, field, replace
from functools import partial
from time import perf_counter
from typing import cast

import numpy as np
import torch
from torch import Tensor

from slipstream.assembly.pipeline import get_ring_shapes, normalizes_on_device
from slipstream.assembly.updates import get_rate_factor
from slipstream.assembly.worker_context import get_arrays
from slipstream.config.process_layout import Topology
from slipstream.errors import ConfigError
from slipstream.experience.inference_client import locate_cells
from slipstream.experience.normalizer import Normalizer
from slipstream.experience.rollout_queue import RolloutQueue
from slipstream.experience.rollout_replay import RolloutReplay
from slipstream.nets.graphs.checks import convert_term
from slipstream.nets.tensors import Terms, stack_frames
from slipstream.rollout import Array, Rollout
from slipstream.store import step_size
from slipstream.store.contribution import Contribution
from slipstream.store.counters import Counter, Phase
from slipstream.store.layout import Header, Stage, Word
from slipstream.store.parameters import Store
from slipstream.store.running_stats import merge_each
from slipstream.workers.device.frames import Frames, ResidentRollout, normalize_observations
from slipstream.workers.device.graphs import Graphs, Outputs, Vary
from slipstream.workers.device.lanes import Work
from slipstream.workers.device.minibatches import select_minibatch
from slipstream.workers.device.staging import Staging
from slipstream.workers.device.updater import DeviceUpdater
from slipstream.workers.device.versions import SLOTS
from slipstream.workers.learner import Learner

MAX_FLIGHTS = SLOTS - 2
POLL_SECONDS = 5e-4  # between two looks at a batch in flight
PUBLISH_SECONDS = 1.0
PUBLISH_GROWTH = 1.05  # of the steps, after which a young run publishes sooner, as its statistics still change
MAX_TERMS = 62
APPLIED, SKIPPED, NOT_FINITE = 0, 1, 2  # a report begins with one of these; the gradient's norm and the terms follow


@dataclass
class Flight:
    """A batch whose updates are enqueued.

    Attributes:
        slot: of its staging block, its reports and its version.
        replay_cells: those of its columns in the replay buffer, if there is one.
        counts: the steps and statistics of fresh rollouts.
        names: of the terms in each update's report.
        state: the optimizer's state after it, and the last gradient, if it is to be published.
    """

    slot: int
    work: Work
    rollout: Rollout
    replay_cells: Array | None = None
    counts: Contribution | None = None
    release: Callable[[], None] = lambda: None
    names: list[list[str]] = field(default_factory=list)
    state: list[Tensor] | None = None


class ResidentUpdater(DeviceUpdater):
    """The `Updater` of a run that `learns_in_place`."""

    def __init__(self, learner: Learner, store: Store) -> None:
        super().__init__(learner, store)
        run, device, lane = self.run, self.device, self.lane
        self.source = cast(RolloutQueue, learner.source)
        shapes, _ = get_ring_shapes(run, learner.env, self.policy.network)
        steps, self.columns = shapes["reward"][0]
        width = self.columns * run.batch_rollouts
        self.updates = 1
        if run.traits.prepare is not None:
            sequences = width if self.policy.network.state_size else steps * width
            self.updates = run.algo.epochs * min(run.algo.minibatches, sequences)

        self.replays: RolloutReplay | None = None
        self.replays_left = 0
        self.ring_cells = store.layout.actors * store.layout.rollouts[0] * self.columns
        replay_cells = 0
        if self.gradients.replays is not None:
            self.replays = RolloutReplay(self.gradients.replays.buffer.capacity, run.replay)
            replay_cells = self.replays.capacity * width
        self.frames = Frames(shapes["obs"], self.ring_cells + replay_cells, store.layout.actors, device)
        self.normalizer = cast(Normalizer, self.policy.normalizer) if normalizes_on_device(run, learner.env) else None
        statistics = (2, *learner.env.shape) if self.normalizer else (0,)
        self.staging = Staging(lane, shapes, run.batch_rollouts, statistics, self.updates)
        self.policy.use_statistics()
        self._write_statistics(0)
        self.staging.block.copy_(self.staging.blocks[0])
        self.make_server(self.staging.tensors["statistics"], self.frames)

        self.data: dict[str, Tensor] = {}  # of `prepare`
        self.position = torch.zeros(1, dtype=torch.int64, device=device)  # of the next update in its batch
        self.is_stopped = torch.zeros((), dtype=torch.bool, device=device)  # the batch's other updates are skipped
        self.reports = torch.zeros(SLOTS * self.updates, 2 + MAX_TERMS, dtype=torch.float32, device=device)
        self.errors = torch.ones(SLOTS, width, dtype=torch.float32, device=device)
        self.host_reports = lane.allocate_host(SLOTS, self.updates, 2 + MAX_TERMS)
        self.host_errors = lane.allocate_host(SLOTS, width)
        self.graphs = Graphs("the update", lane, self.context, self.backward.networks)
        self.graphs.state = [*self.optimizer.state, self.position, self.is_stopped]
        self.graphs.numbers = self.staging.tensors["numbers"]
        if self.server is not None:
            self.graphs.exclusion = self.server.lock

        self.flights: deque[Flight] = deque()
        self.has_masks = False
        self.samples = self.acted_version = 0  # of the batch that is being enqueued
        self.version = self.optimizer.version  # of the last batch that has finished
        self.rate_factor = get_rate_factor(run, store)
        self.unpublished: list[Contribution] = []
        self.published_at = perf_counter()
        self.published_steps = self.policy.snapshot.steps
        # Otherwise the actors act with the store's weights, or pace themselves or their penalties by the store.
        self.publishes_seldom = run.is_served and run.processes.topology is Topology.INDEPENDENT and not run.constraints

    # -- the host

    def learn_from_batch(self) -> None:
        """Enqueue the next batch, if there is one, and deal with those that have finished."""
        while self.flights and (self.flights[0].work.is_done or len(self.flights) == MAX_FLIGHTS):
            self._land(self.flights.popleft())
        written = [flight.slot for flight in self.flights]
        slot = self.server.versions.find_free_slot(written) if self.server else min(set(range(SLOTS)) - set(written))
        with self.take_turn():
            flight = self._stage_replay(slot) if self.replays_left else self._stage_fresh(slot)
            if flight is not None:
                self._enqueue(flight)
                return
        if not self.flights and self._is_publishing_due():
            self.publish()
        self.wait_for_actors(POLL_SECONDS if self.flights else None)

    def _stage_fresh(self, slot: int) -> Flight | None:
        snapshot, source = self.policy.snapshot, self.source
        batch = source.collect(snapshot.version, lambda: True)
        if batch is None:
            return None
        work = Work(self.lane)
        cells = np.concatenate([self._find_frames(actor, number) for actor, number in source.taken])
        self.policy.use_statistics()
        if self.learner.late:
            last_frames = batch.obs.copy()
            self.learner.normalize_rollout(batch)
            batch.obs = last_frames
        elif self.normalizer and self.normalizer.invariant and np.isfinite(batch.moments).all():
            self.normalizer.include(batch.moments)
        self.context.count(batch, snapshot.tick, marked=True)
        self.has_masks |= batch.mask is not None
        flight = Flight(slot, work, self.staging.write_rollout(slot, batch, cells), release=source.defer_release())
        counts = self.gradients.make_empty_contribution(Stage.COLLECT, batch.moments)
        flight.counts = replace(counts, samples=batch.samples, taken=source.taken)
        if self.replays is not None:
            # Until its errors have come down, it counts as much as any.
            flight.rollout.error = np.full(len(flight.rollout.state), self.replays.priorities.max(initial=0) or 1)
            flight.replay_cells = self.replays.add(flight.rollout)
            self.staging.arrays[slot]["kept"][:] = 1 + self.ring_cells + flight.replay_cells
            self.replays_left = self.run.algo.replays
        return flight

    def _find_frames(self, actor: int, number: int) -> Array:
        """Return the cells of a rollout. An actor that has met NaN has invalidated its rollout, and cleaned it."""
        ring = self.source.rings[actor]
        cells = locate_cells(actor, number, ring.tally.depth, self.columns)
        rollout = ring.receive(number)
        if number < self.frames.first_served[actor] or not rollout.samples or self.learner.env.agents > 1:
            self.frames.upload_rollout(rollout.obs, cells)  # late rewards move an agent's steps between rollouts
        return cells

    def _stage_replay(self, slot: int) -> Flight | None:
        assert self.replays is not None
        self.replays_left -= 1
        if self.replays.is_empty:
            return None
        cells, batch = self.replays.sample(self.source.rng)
        rollout = self.staging.write_rollout(slot, batch, 1 + self.ring_cells + cells)
        return Flight(slot, Work(self.lane), rollout, replay_cells=cells)

    def _write_statistics(self, slot: int) -> None:
        if self.normalizer is not None:
            self.staging.arrays[slot]["statistics"][:] = self.normalizer.mean, self.normalizer.scale

    def _enqueue(self, flight: Flight) -> None:
        run, row, snapshot, arrays = self.run, self.context.row, self.policy.snapshot, self.staging.arrays[flight.slot]
        row[Counter.PHASE] = Phase.GRADIENT
        self.samples = flight.rollout.samples
        self.acted_version = flight.rollout.version
        self._write_statistics(flight.slot)
        arrays["rate"][:] = self.rate_factor * run.traits.learning_rate(run.algo, snapshot.steps, run.total_steps)
        arrays["taus"][:] = [self.optimizer.count_update() for _ in range(self.updates)]
        numbers = self.graphs.read_numbers()
        arrays["numbers"][: len(numbers)] = numbers
        self.staging.upload(flight.slot)
        has_waits = bool(arrays["waits"].any())
        for update in range(self.updates):
            row[Counter.BEAT] += 1
            stage = update == 0, update == self.updates - 1, self.has_masks, has_waits and update == 0
            outputs = self.graphs.run(stage, partial(self._compute_update, *stage))
            flight.names.append(list(outputs)[1:])
        snapshot.numbers[Header.VERSION] = self.optimizer.version
        if flight.counts is not None:
            snapshot.numbers[Header.STEPS] += flight.counts.samples
            merge_each(snapshot.moments, flight.counts.moments, self.shared.moment_sizes)
            self.store.control[Word.LEARNED_STEPS] = snapshot.steps
            if self._is_publishing_due():
                flight.state = self._enqueue_download()
        flight.work.close()
        self.flights.append(flight)
        self.context.spans.add(Counter.T_GRADIENT, flight.work.begun, snapshot.version)

    def _is_publishing_due(self) -> bool:
        steps = self.policy.snapshot.steps
        if not self.publishes_seldom or steps > PUBLISH_GROWTH * self.published_steps:
            return True
        return perf_counter() > self.published_at + PUBLISH_SECONDS

    def _enqueue_download(self) -> list[Tensor]:
        self.published_at = perf_counter()
        self.published_steps = self.policy.snapshot.steps
        sample = self.optimizer.gradient if self.store.control[Word.SAMPLE_WANTED] else self.optimizer.gradient[:0]
        return [each.to("cpu", non_blocking=self.lane.is_cuda) for each in (*self.optimizer.state, sample)]

    def _land(self, flight: Flight) -> None:
        """Wait for a batch unless it has finished, and deal with its results."""
        row, begun = self.context.row, perf_counter()
        row[Counter.T_DEVICE_LEARNS] += flight.work.wait()
        self.store.spans.add(Counter.T_GRADIENT, begun, self.version)
        last_terms = self._book_reports(flight)
        if self.server is not None:
            self.server.versions.offer(flight.slot, self.version)
        if self.replays is not None and flight.replay_cells is not None:
            flight.rollout.error = self.host_errors.numpy()[flight.slot]
            self.replays.update_priorities(flight.replay_cells, flight.rollout)
        if flight.counts is not None:
            row[Counter.STEPS] += flight.counts.samples
            self.unpublished.append(flight.counts)
            if self.shared.by_kl is not None and "approx_kl" in last_terms:
                report = replace(flight.counts, sums=np.array([1.0, last_terms["approx_kl"]]))
                self.rate_factor = self.shared.by_kl.after(self.rate_factor, [report])
        if flight.state is not None:
            self._write_store(flight.state)
        flight.release()

    def _book_reports(self, flight: Flight) -> dict[str, float]:
        """Return the terms of the batch's last update."""
        terms: dict[str, float] = {}
        for names, report in zip(flight.names, self.host_reports.numpy()[flight.slot].tolist(), strict=True):
            outcome, norm, *values = report
            if outcome == APPLIED:
                terms = dict(zip(names, values, strict=False))
                self.book_update(terms, [norm])
                self.version += 1
                continue
            self.optimizer.version -= 1
            if outcome == NOT_FINITE:
                why = f"loss or gradient not finite (gradient norm {norm})"
                self.context.report_non_finite(why, self.policy.snapshot, get_arrays(flight.rollout))
        return terms

    def _write_store(self, downloaded: list[Tensor]) -> None:
        *state, sample = (tensor.numpy() for tensor in downloaded)
        self.context.row[Counter.PULLED] = self.store.current.version
        with self.store.update() as slot:
            self.shared.apply(slot, self.unpublished, lambda steps: 0.0)
            self.optimizer.store_state(slot, state, self.version)
            if self.shared.by_kl is not None:
                step_size.set_factor(slot, self.rate_factor)
        self.unpublished = []
        if len(sample):
            self.store.save_gradient_sample(sample)
        self.book_memory()

    def publish(self) -> None:
        """See `Updater.publish`."""
        while self.flights:
            self._land(self.flights.popleft())
        if not self.unpublished and self.version == self.store.current.version:
            return
        with self.take_turn():
            work = Work(self.lane)
            state = self._enqueue_download()
            work.close()
        work.wait()
        self._write_store(state)

    # -- the device

    def _compute_update(self, is_first: bool, is_last: bool, has_masks: bool, has_waits: bool, vary: Vary) -> Outputs:
        """Make one update. The first of a batch prepares it, and the last hands over the results."""
        algorithm, optimizer, staged = self.backward.algorithm, self.optimizer, self.staging.tensors
        if is_first:
            rollout = self._open_batch(has_masks, has_waits, vary)
        if algorithm.prepare is None:
            batch: object = rollout
            has_rows = rollout.valid.any()
        else:
            batch = minibatch = select_minibatch(self.data, self.position)
            has_rows = minibatch["valid"].any()
        before = [tensor.clone() for tensor in optimizer.state]
        terms = self.compute_gradient(batch, vary(lambda: self.policy.snapshot.steps), is_last)
        (norm,) = optimizer.clip_gradient()
        optimizer.apply_gradient(staged["rate"], staged["taus"].index_select(0, self.position))
        values = self._convert_terms(terms)

        is_wanted = has_rows & ~self.is_stopped
        is_applied = is_wanted & (norm + values["loss"]).isfinite()
        for tensor, old in zip(optimizer.state, before, strict=True):
            torch.where(is_applied, tensor, old, out=tensor)
        if algorithm.too_far is not None and self.updates > 1:
            self.is_stopped |= is_applied & algorithm.too_far(self.run.algo, values)
        outcome = torch.where(is_applied, APPLIED, SKIPPED + is_wanted * (NOT_FINITE - SKIPPED))
        report = torch.stack([outcome.float(), norm, *values.values()])
        self.reports[:, : len(report)].index_copy_(0, staged["slot"] * self.updates + self.position, report[None])
        self.position += 1
        if self.replays is not None and (errors := rollout.get_errors()) is not None:
            self.errors.index_copy_(0, staged["slot"], errors[None])
            self.lane.copy(self.host_errors, self.errors)
        if is_last:
            self.lane.copy(self.host_reports, self.reports.view(self.host_reports.shape))
            if self.server is not None:
                self.server.versions.write(staged["slot"], optimizer.weights, staged["statistics"])
        return {"the gradient": optimizer.gradient, **values}

    def _convert_terms(self, terms: Terms) -> dict[str, Tensor]:
        if len(terms) > MAX_TERMS:
            raise ConfigError(f"algorithm: its loss returns {len(terms)} terms, and a device reports up to {MAX_TERMS}")
        return {name: convert_term(term, self.device) for name, term in terms.items()}

    @torch.no_grad()
    def _open_batch(self, has_masks: bool, has_waits: bool, vary: Vary) -> ResidentRollout:
        """Stack the batch's observations, and prepare its minibatches."""
        staged, frames, algorithm = self.staging.tensors, self.frames, self.backward.algorithm
        self.position.zero_()
        self.is_stopped.zero_()
        frames.cells[:, -1].index_copy_(0, staged["cells"], staged["obs"][0])
        if self.replays is not None:
            frames.cells.index_copy_(0, staged["kept"], frames.cells.index_select(0, staged["cells"]))
        obs = stack_frames(frames.rows, staged["places"]).reshape(*staged["starts"].shape, *self.learner.env.shape)
        names = [name for name in self.staging.fields if has_masks or name != "mask"]
        tensors = {name: staged[name] for name in ([*names, "waits"] if has_waits else names)}
        tensors["obs"] = normalize_observations(obs, staged["statistics"])
        rollout = ResidentRollout(tensors, vary(lambda: self.samples), vary(lambda: self.acted_version))
        if algorithm.prepare is not None:
            for name, tensor in algorithm.prepare(self.run.algo, self.backward.networks[0], rollout, None).items():
                if name not in self.data:  # the first call is eager, so this lies outside the memory of any graph
                    self.data[name] = torch.empty_like(tensor)
                self.data[name].copy_(tensor)
        return rollout
