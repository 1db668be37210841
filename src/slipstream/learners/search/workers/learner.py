"""The learner of a search. Each completed batch is one version, which holds the incumbent and the search's state."""

from __future__ import annotations

import math
from pathlib import Path
from time import perf_counter
from zlib import crc32

import numpy as np

from slipstream.assembly.environment import get_description
from slipstream.assembly.worker_context import WorkerContext
from slipstream.config.metrics import list_metrics
from slipstream.config.values import METRICS_KEY, Json
from slipstream.learners.search import state
from slipstream.learners.search.batches import BatchEpisode, News, Purpose, Results
from slipstream.learners.search.parts import BoardShape, make_director, share_steps
from slipstream.learners.search.workers.dispatcher import Dispatcher
from slipstream.learners.search.workers.exchange import JobBoard, ResultRing
from slipstream.rollout import Array, Saved
from slipstream.store.counters import Counter, Phase
from slipstream.store.layout import Slot
from slipstream.store.parameters import Store
from slipstream.warning import warn
from slipstream.workers.bookkeeping import record_version, report_episode
from slipstream.workers.lifecycle import keep_working

BESIDE = (Purpose.TEST, Purpose.EXCITATION_AHEAD)  # the main batch
IDLE_SECONDS = 0.01  # after which a worker gets an audit; the gap between two generations is usually shorter


def fingerprint_results(results: Results) -> tuple[float, int]:
    """Return what the recording keeps of a batch: its mean return, and a checksum of all returns and lengths."""
    checksum = crc32(results.get_lengths().astype(np.int64).tobytes(), crc32(results.get_returns().tobytes()))
    return float(results.get_returns().mean()), checksum


class SearchLearner:
    """See `lifecycle.Member`. All its state is in the store, so a restart costs only the episodes of open batches."""

    def __init__(self, context: WorkerContext, store: Store) -> None:
        run = context.run
        self.context = context
        self.store = store
        env = get_description(run, context.objects)
        self.director = make_director(run, env, store.current.weights)
        state.restore_state(self.director, store.current.optimizer[state.NAME])
        share_steps(self.director, env, context.home)
        self.metrics = list_metrics(run)
        self.shape = BoardShape.from_run(run, env)
        self.dispatcher = Dispatcher(self.shape, store.tick)
        self.rings = [ResultRing(store, self.shape, worker) for worker in range(run.worker_count)]
        self.busy_at = np.full(run.worker_count, perf_counter())
        self.has_warned_of_cuts = False
        self._open_batches()

    def save(self) -> Saved:
        """Return nothing, as the checkpoint has the store."""
        return {}, {}

    def restore(self, values: Json, arrays: dict[str, Array]) -> None:
        """Restore nothing."""

    def close(self) -> None:
        """Close nothing."""

    def take_results(self) -> bool:
        """Take the results that have arrived, and publish a version for each complete batch. Tell whether any has."""
        has_arrived = False
        for worker, ring in enumerate(self.rings):
            for episode in ring.receive():
                has_arrived = True
                if episode.is_cut and episode.length >= self.context.run.algo.episode_steps:
                    self._warn_of_cuts()
                self._accept(episode, worker)
        while self.dispatcher.failed:
            has_arrived = True
            self.context.row[Counter.ENV_FAILURES] += 1
            self._accept(self.dispatcher.failed.popleft())
        return has_arrived

    def _accept(self, episode: BatchEpisode, worker: int | None = None) -> None:
        results = self.dispatcher.accept(episode, worker)
        if results is not None and self.store.current.steps < self.context.run.total_steps:
            self._complete(results)

    def hand_out_jobs(self) -> None:
        """Publish new jobs, if there are any."""
        if self._assign_jobs():
            with self.store.update() as slot:
                self.dispatcher.write(JobBoard(slot, self.shape))
            self._wake_workers()

    def _open_batches(self) -> None:
        for batch in self.director.list_batches():
            self.dispatcher.open_batch(batch, self.shape.main_policies * (batch.purpose in BESIDE))

    def _measure_speeds(self) -> Array:
        """Return each worker's steps per second: 0 if it is absent, and the highest of any if it has made none."""
        rows = self.store.rows[: self.shape.workers]
        speeds = rows[:, Counter.STEPS] / np.maximum(rows[:, Counter.T_COLLECT], 1e-9)
        speeds[speeds == 0] = max(1.0, speeds.max())
        return np.asarray(speeds * rows[:, Counter.ACTIVE])

    def _assign_jobs(self) -> bool:
        dispatcher = self.dispatcher
        speeds = self._measure_speeds()
        has_changed = False
        incarnations = self.store.rows[: self.shape.workers, Counter.INCARNATION].astype(int).tolist()
        for worker, incarnation in enumerate(incarnations):
            if not speeds[worker] or incarnation != dispatcher.incarnations[worker]:
                has_changed |= bool(dispatcher.given[worker])
                dispatcher.recall(worker)
        dispatcher.incarnations = incarnations
        has_changed |= dispatcher.assign(speeds)
        now = perf_counter()
        for worker, jobs in enumerate(dispatcher.given):
            if jobs or not speeds[worker]:
                self.busy_at[worker] = now
            elif now > self.busy_at[worker] + IDLE_SECONDS:
                number = (self.store.tick + 1) * self.shape.workers + worker
                if audit := self.director.make_audit(number, max(1, self.context.run.copies // 8)):
                    dispatcher.give_audit(audit, worker)
                    has_changed = True
        return has_changed

    def _wake_workers(self) -> None:
        for worker, jobs in enumerate(self.dispatcher.given):
            if jobs:
                self.store.bell.ring(worker)

    def _complete(self, results: Results) -> None:
        begun = perf_counter()
        director = self.director
        incumbent = director.incumbent.number
        news = director.complete(results)
        if director.incumbent.number != incumbent:
            self.dispatcher.close_audits()
        self._open_batches()
        self._assign_jobs()
        self.store.spans.add(Counter.T_GRADIENT, begun)
        with self.store.update() as slot:
            slot.weights[-self.shape.weights :] = director.incumbent.weights
            state.save_state(director, slot.optimizer[state.NAME])
            self.dispatcher.write(JobBoard(slot, self.shape))
            self._record(slot, results)
        self._wake_workers()
        self._report(news)

    def _record(self, slot: Slot, results: Results) -> None:
        """Record a batch by its identity; the field for a gradient's norm has the number of its episodes."""
        mean, checksum = fingerprint_results(results)
        record_version(
            self.context,
            self.store,
            slot,
            steps=int(results.get_lengths().sum()),
            pulled=self.store.tick,
            rollout=results.batch.identity,
            loss=mean,
            norm=results.batch.episodes,
            fingerprint=checksum,
        )

    def _report(self, news: News) -> None:
        context = self.context
        for name, value in news.metrics.items():
            context.numbers.add(name, value)
        if news.line:
            context.log("info", news.line)
        for episode in news.episodes:  # a worker has reported those without a finite return
            is_part = episode.is_cut and episode.length < context.run.algo.episode_steps
            if math.isfinite(episode.total) and not (is_part and vars(context.run.algo).get("part_steps")):
                info = {METRICS_KEY: episode.name_metrics(self.metrics)} if self.metrics else None
                report_episode(context, self.store, episode.total, episode.length, info=info)

    def _warn_of_cuts(self) -> None:
        if not self.has_warned_of_cuts:
            self.has_warned_of_cuts = True
            steps = self.context.run.algo.episode_steps
            text = f"episodes are cut after {steps:,} steps (algo.episode_steps); later rewards do not count"
            warn("learning", text, self.context.log)


def direct_search(learner: SearchLearner, store: Store, directory: Path) -> None:
    """Direct the search until the run's steps are used up or the parent says stop."""
    while keep_working(learner, store, directory):
        store.row[Counter.PHASE] = Phase.GRADIENT
        has_arrived = learner.take_results()
        learner.hand_out_jobs()
        if not has_arrived:
            begun = perf_counter()
            store.bell.wait()
            store.spans.add(Counter.T_IDLE, begun)
