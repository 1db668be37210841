"""All workers of a recorded run in one process, each executing its recorded computations on request.

A worker's result depends on its seeds and the weights it pulled; a learner's also on the rollouts it consumed. The
caller (`execute.py`) keeps the order.
"""

from __future__ import annotations

from collections import defaultdict
from collections.abc import Callable
from dataclasses import replace
from functools import partial
from pathlib import Path
from typing import Any

import numpy as np

from slipstream.assembly.pipeline import make_sink
from slipstream.assembly.worker_context import WorkerContext
from slipstream.config.machine import set_torch_threads
from slipstream.config.run import Run
from slipstream.config.user_code.user_objects import UserObjects
from slipstream.config.values import Json
from slipstream.errors import ConfigError
from slipstream.experience.replay_buffer.batches import Inserter, ReplayBatches
from slipstream.experience.rollout_queue import RolloutQueue
from slipstream.rollout import Rollout, Source
from slipstream.store import checkpoint
from slipstream.store.contribution import Contribution
from slipstream.store.counters import ROW
from slipstream.store.parameters import Store
from slipstream.workers.actor import Actor
from slipstream.workers.learner import Learner
from slipstream.workers.lifecycle import restore
from slipstream.workers.updates.gradients import Gradients
from slipstream.workers.worker import Worker

Look = Callable[[Any, Callable[[], Any]], Any]  # a wrapper around the inspected worker's call


class Workers:
    """Workers, actors and learners, created on first use and restarted as recorded."""

    def __init__(
        self,
        run: Run,
        objects: UserObjects,
        stores: list[Store],
        scratch: Path,
        pool: Path,
        states: dict[int, Path] | None = None,
    ) -> None:
        """`stores`: the store, or with a replay buffer each learner's view of it. `states`: saved worker states."""
        self.run, self.objects, self.stores, self.scratch, self.pool = run, objects, stores, scratch, pool
        self.store = stores[0]
        self.states, self.recalls = states or {}, run.has_replay
        self.now: dict[int, Any] = {}
        self.outboxes: dict[int, list[Any]] = {}  # per actor; with a replay buffer, one for each learner
        self.sent: dict[tuple[int, int, int], int] = {}  # (actor, incarnation, rollout) -> its number in the ring
        # With a replay buffer: rollouts that a learner has not polled yet, by learner and actor.
        self.unseen: dict[tuple[int, int], dict[tuple[int, int, int], Rollout]] = defaultdict(dict)
        self.pulled: set[int] = set()  # learners that have their weights, and wait for rollouts made with newer ones
        self.begins_later = self.store.tick > 0
        self.said = ""  # the last message of a worker: what was not finite, and where

    def _log(self, level: str, text: str, **more: object) -> None:
        self.said = str(more.get("cause", text))  # without the path of the saved copy, which is temporary here

    def make(self, index: int, incarnation: int) -> Any:
        """Create a worker, actor or learner with the given restart count."""
        run = self.run
        row = np.zeros(ROW)
        context = WorkerContext(
            run,
            self.objects,
            index,
            incarnation=incarnation,
            row=row,
            log=self._log,
            directory=self.scratch,
            pool=self.pool,
        )
        learner = index - run.worker_count
        if run.processes.has_learner and 0 <= learner < len(self.stores):
            return Learner(context, self.stores[learner])
        return Actor(context) if run.processes.has_learner else Worker(context)

    def worker(self, index: int, incarnation: int, rollout: int) -> Any:
        """The worker whose rollout of this number comes next; a new one, or one that was saved.

        Raises:
            ConfigError: it cannot be had in the state it was in then.
        """
        current = self.now.get(index)
        if current is not None and current.context.incarnation == incarnation:
            return current
        why = "the record is damaged"
        if current is not None:
            current.close()
        elif self.begins_later:
            why = "it had not come to the checkpoint in time; replay the run from its beginning"
        current = self.make(index, incarnation)
        state = self.states.pop(index, None)
        if state is not None:
            values, arrays = checkpoint.read_part(state)
            if values["incarnation"] == incarnation:
                try:
                    restore(current, values, arrays)
                except ValueError as e:
                    why = f"{e}; replay the run from its beginning"
        if rollout != current.context.rollouts - bool(isinstance(current, Worker | Learner) and current.gradients.left):
            raise ConfigError(
                f"worker {index} (start {incarnation}) cannot be put back to where it was before its rollout "
                f"{rollout}: {why}"
            )
        self.now[index] = current
        self.outboxes.pop(index, None)
        return current

    def adopt(self, index: int, incarnation: int, state: tuple[Json, Json]) -> None:
        """Continue from a worker's state in the previous segment, as a resumed run does."""
        again = self.make(index, incarnation)
        try:
            restore(again, *state)
            self.now[index] = again
        except ValueError:  # the record shows the incarnation that followed
            again.close()

    def close(self) -> None:
        """Close the workers' environments."""
        for member in self.now.values():
            member.close()

    # -- joined workers ----------------------------------------------------------------------------

    def compute(self, e: np.void, poll: Look | None = None) -> Contribution:
        """Recompute the contribution of entry `e` from the current weights."""
        worker = self.worker(int(e["worker"]), int(e["incarnation"]), int(e["rollout"]))
        if self.store.layout.replicas:
            self.store.follow(worker.context.index)
        self.store.read(worker.policy.snapshot)
        done = poll(worker, worker.compute) if poll is not None else worker.compute()
        assert done is not None
        return _copy_contribution(worker.gradients, done[0])

    # -- actors and a learner ----------------------------------------------------------------------

    def collect(self, s: Source, poll: Look | None = None) -> Source:
        """Collect the rollout `s` again with the current weights, and return its new identity."""
        key = s[:3]
        actor = self.worker(*key)
        if s.worker not in self.outboxes:
            self.outboxes[s.worker] = [
                make_sink(self.run, store, actor.env, actor.policy.network, s.worker) for store in self.stores
            ]
        outbox = self.outboxes[s.worker][0]
        self.store.read(actor.policy.snapshot)
        rollout: Rollout = outbox.get_free_rollout()
        act = partial(self._act, actor, rollout)
        _ = poll(actor, act) if poll is not None else act()
        if isinstance(outbox, Inserter):
            arrays: Any = {k: v.copy() for k, v in vars(rollout).items() if isinstance(v, np.ndarray)}
            kept = replace(rollout, **arrays)
            for learner in range(len(self.stores)):
                self.unseen[learner, s.worker][key] = kept
        else:
            self.sent[key] = outbox.tally.next
            outbox.send(rollout)
        assert rollout.source is not None
        return rollout.source

    def _act(self, actor: Actor, rollout: Rollout) -> None:
        actor.collect(rollout, lambda: False)
        actor.context.count(rollout, actor.policy.snapshot.tick)
        actor.screen()

    def pull(self, e: np.void) -> None:
        """Pull the current weights into the learner of entry `e`, which learns from them later."""
        learner = self.worker(int(e["worker"]), int(e["incarnation"]), int(e["rollout"]))
        self.store.read(learner.policy.snapshot)
        self.pulled.add(int(e["worker"]))

    def learn(self, e: np.void, sources: list[Source], drawn: bool, poll: Look | None = None) -> Contribution:
        """Recompute the contribution of entry `e` from the learner's pulled weights and the rollouts `sources`.

        A learner that has not pulled uses the current version. `drawn`: it sampled a batch, rather than only counting
        steps.
        """
        if not 0 <= int(e["worker"]) - self.run.worker_count < len(self.stores):
            raise ConfigError(f"worker {e['worker']} of this run is no learner: the record is damaged")
        if int(e["worker"]) not in self.pulled:
            self.pull(e)
        self.pulled.discard(int(e["worker"]))
        learner = self.now[int(e["worker"])]
        source: Any = learner.source
        if self.recalls:
            for early in (1, 0):  # the learner polled twice: after the previous batch, and before this one
                for s in sources:
                    if s.early == early:
                        self._show(int(e["worker"]) - self.run.worker_count, s)
                if early:
                    source.release()
            source.collect = lambda version, stopped: (
                _sample_recorded_batch(source, version) if drawn else _count_steps_without_batch(source)
            )
        elif not learner.gradients.left:
            source.queue = [(learner.policy.snapshot.version, s.worker, self.sent[s[:3]]) for s in sources]
            source.collect = lambda version, stopped: source.take(version, len(sources))
        # only the learner sets threads: changing them discards the cached convolution kernels
        threads = self.run.split.threads
        if threads > 1:
            set_torch_threads(threads)
        c = poll(learner, learner.compute) if poll is not None else learner.compute()
        if threads > 1:
            set_torch_threads(1)
        assert c is not None
        return _copy_contribution(learner.gradients, c)

    def _show(self, learner: int, s: Source) -> None:
        """Make an actor's rollouts up to `s` visible to a learner; a restarted learner names one that already is."""
        unseen = self.unseen[learner, s.worker]
        while s[:3] in unseen:
            self.outboxes[s.worker][learner].send(unseen.pop(next(iter(unseen))))

    def release_batch(self, index: int) -> None:
        """The learner's gradient was applied: release the batch if this was its last update."""
        learner = self.now[index]
        if isinstance(learner.source, RolloutQueue) and not learner.gradients.left:
            learner.source.release()


def _sample_recorded_batch(recall: ReplayBatches, version: int) -> Any:
    """The batch that the learner sampled when it had polled the transitions that are present now."""
    recall.poll()
    if not recall.draw(version):
        raise AssertionError("nobody writes while a replay draws")
    return recall.count()


def _count_steps_without_batch(recall: ReplayBatches) -> Any:
    """Count the steps of an entry for which the learner sampled no batch."""
    recall.poll()
    return recall.pass_by()


def _copy_contribution(gradients: Gradients, c: Contribution) -> Contribution:
    """A copy of a contribution that the worker's next one does not overwrite."""
    gradient = c.gradient.copy()
    if c.payload is not None and gradients.compressor is not None:
        gradients.compressor.decode(c.payload, gradient)  # as the server saw it
    read = None if c.read is None else c.read.copy()
    direction = None if c.direction is None else c.direction.copy()
    return replace(c, gradient=gradient, moments=c.moments.copy(), read=read, payload=None, direction=direction)
