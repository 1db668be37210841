"""The process that takes the actors' steps, and publishes a version after each round."""

from __future__ import annotations

import math
from pathlib import Path
from time import perf_counter
from zlib import crc32

import numpy as np

from slipstream.assembly.environment import get_description
from slipstream.assembly.worker_context import WorkerContext
from slipstream.config.values import Json
from slipstream.envs.core.failures import HEARTBEAT
from slipstream.learners.model_based.channel import Channel
from slipstream.learners.model_based.findings import describe_exogenous_features
from slipstream.learners.model_based.shared_steps import read_shared_steps
from slipstream.learners.model_based.trainer import Trainer
from slipstream.rollout import Array, Saved, Source
from slipstream.store.counters import Counter, Phase
from slipstream.store.layout import Word
from slipstream.store.messages import find_active_senders
from slipstream.store.parameters import Store
from slipstream.store.segments_file import find_environment_start
from slipstream.warning import warn
from slipstream.workers.bookkeeping import record_version
from slipstream.workers.lifecycle import keep_working

TAKING_SECONDS = 0.5  # between two rounds, after which waiting steps are counted as progress
LAST_STEP_SECONDS = 2.0  # for which the last round waits for steps that are under way


def list_sources(steps: Array) -> tuple[Source, ...]:
    """Describe the steps to the recording, by actor and version. `tick` is that version, and `early` their number."""
    keys = steps[["worker", "incarnation", "version"]]
    sources = []
    for part in np.split(steps, np.flatnonzero(keys[1:] != keys[:-1]) + 1):
        worker, incarnation, serial, version = part[["worker", "incarnation", "serial", "version"]][0].tolist()
        sources.append(Source(worker, incarnation, serial, version, crc32(part.tobytes()), len(part)))
    return tuple(sources)


class Learner:
    """See `lifecycle.Member`. All its state is in the store, so a restart costs only the round under way."""

    def __init__(self, context: WorkerContext, store: Store) -> None:
        self.context = context
        self.store = store
        self.env = get_description(context.run, context.objects)
        slot = store.current
        start = find_environment_start(context.home, slot.steps)
        self.trainer = Trainer(context.run, self.env, slot.weights, slot.optimizer, slot.steps, slot.version, start)
        self.trainer.shared = read_shared_steps(context.home, slot.steps, self.env, context.run.algo.clone_base)
        self.trainer.on_update = HEARTBEAT.get()
        self.channel = Channel(store, self.trainer.state.transitions.dtype)
        self.taken_at = perf_counter()

    def save(self) -> Saved:
        """Return nothing, as the checkpoint has the store."""
        return {}, {}

    def restore(self, values: Json, arrays: dict[str, Array]) -> None:
        """Restore nothing."""

    def close(self) -> None:
        """Close nothing."""

    def work(self) -> None:
        """Learn a round, take steps, or wait for them."""
        waiting = self.channel.count_waiting()
        steps = self.trainer.steps
        is_urgent = steps + waiting.sum() >= self.trainer.next_round or waiting.max() >= self.channel.depth
        if steps >= self.trainer.next_round:
            self._publish(np.zeros_like(waiting), learns=True)
        elif is_urgent or perf_counter() > self.taken_at + TAKING_SECONDS:
            self.take_steps()
        else:
            self.wait()

    def wait(self) -> None:
        """Wait for an actor."""
        begun = perf_counter()
        self.store.row[Counter.BEAT] += 1
        self.store.bell.wait()
        self.store.spans.add(Counter.T_IDLE, begun)

    def take_steps(self) -> None:
        """Free the rings. The run ends with its last steps, so those are published together with their round."""
        self.taken_at = perf_counter()
        waiting = self.channel.count_waiting()
        if not waiting.any():
            return
        is_last = bool(self.trainer.steps + waiting.sum() >= self.context.run.total_steps)
        if is_last:
            phases = self.store.rows[: self.store.layout.actors, Counter.PHASE]
            while (phases == Phase.COLLECT).any() and perf_counter() < self.taken_at + LAST_STEP_SECONDS:
                self.wait()
            waiting = self.channel.count_waiting()
        self._publish(waiting, learns=is_last)

    def _publish(self, counts: Array, learns: bool) -> None:
        trainer = self.trainer
        store = self.store
        steps = self.channel.receive(counts)
        trainer.add_steps(steps)
        self.context.row[Counter.PULLED] = trainer.version
        sources = list_sources(steps) if len(steps) else ()
        self._count_policy_lag(sources)
        if learns:
            self._learn_round()
        with store.update() as slot:
            slot.weights[:] = trainer.policy.weights
            for name, array in trainer.state.arrays.items():
                slot.optimizer[name][:] = array
            slot.applied += counts
            record_version(
                self.context,
                store,
                slot,
                steps=len(steps),
                pulled=store.tick,
                rollout=trainer.version,
                fingerprint=crc32(trainer.policy.weights.tobytes()),
                sources=sources,
                is_update=learns,
            )
        store.row[Counter.PHASE] = Phase.GRADIENT
        for worker in np.flatnonzero(counts).tolist():
            store.bell.ring(worker)

    def _count_policy_lag(self, sources: tuple[Source, ...]) -> None:
        row = self.context.row
        for source in sources:
            lag = self.trainer.version - source.tick
            row[Counter.TAKEN] += source.early
            row[Counter.LAG] += source.early * lag
            row[Counter.LAG_MAX] = max(row[Counter.LAG_MAX], lag)

    def _learn_round(self) -> None:
        context = self.context
        exogenous = self.trainer.state.exogenous
        before = exogenous.copy()
        begun = perf_counter()
        metrics = self.trainer.learn_round()
        context.spans.add(Counter.T_GRADIENT, begun)
        for name, value in metrics.items():
            if math.isfinite(value):
                context.numbers.add(name, value)
        if metrics["skipped_updates"]:
            fraction = f"{100 * metrics['skipped_updates']:.1f} %"
            text = f"{fraction} of a round's updates were skipped, as their gradients were not finite"
            warn("learning", text, context.log)
        if not np.array_equal(before, exogenous):
            context.log("note", describe_exogenous_features(context.run, self.env, exogenous))


def learn(learner: Learner, store: Store, directory: Path) -> None:
    """Learn until the run's steps are used up or the parent says stop."""
    store.row[Counter.PHASE] = Phase.GRADIENT
    while True:
        request = store.control[Word.PAUSE]
        if request > store.row[Counter.PAUSED]:  # a checkpoint has all steps that the actors have made
            while find_active_senders(store).any() and store.control[Word.RESUME] < request and not store.is_stopped():
                learner.wait()
            if not store.is_stopped():
                learner.take_steps()
        if not keep_working(learner, store, directory):
            return
        learner.work()
