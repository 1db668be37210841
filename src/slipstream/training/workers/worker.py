"""A worker that acts and learns (A3C, A2C, PPO): pull -> collect -> gradient -> push.

What it computes is a pure function of its seeds and of the snapshots it pulled, in order. Nothing else may enter: that
is what makes a recorded run replayable.
"""

from __future__ import annotations

from collections.abc import Callable
from pathlib import Path
from time import perf_counter
from typing import Any

from slipstream.config.values import Json
from slipstream.rollout import Array, Rollout, Saved
from slipstream.store.contribution import Contribution
from slipstream.store.counters import Counter, Phase
from slipstream.store.layout import Word
from slipstream.store.parameters import Store
from slipstream.training.assembly.updates import make_rule
from slipstream.training.assembly.worker_context import WorkerContext
from slipstream.training.workers.actor import Actor
from slipstream.training.workers.bursts import bursts_of
from slipstream.training.workers.gradients import Gradients
from slipstream.training.workers.lifecycle import pause, write_state


class Worker:
    """An actor that computes gradients from its own rollouts. It knows nothing of update rules or processes."""

    def __init__(self, context: WorkerContext) -> None:
        self.context = context
        self.actor = Actor(context, learns=True)
        self.policy = self.actor.policy
        self.gradients = Gradients(context, self.policy, self.actor.env)

    def compute(self, stopped: Callable[[], bool] = lambda: False) -> tuple[Contribution, Rollout | None] | None:
        """The next gradient, of the snapshot's weights; with the rollout if that was collected for it.

        None if stopped.
        """
        context, (collector, *_) = self.context, self.actor.collectors
        if self.gradients.left:
            context.row[Counter.PULLED] = self.policy.snapshot.version
            return self.gradients.next(None), None
        context.row[Counter.PHASE] = Phase.COLLECT
        rollout = collector.rollout
        if not self.actor.collect([rollout], stopped):
            return None
        mark = context.count(rollout, self.policy.snapshot.tick)
        finite = self.actor.finite(collector)
        self.gradients.begin(rollout, finite, self.actor.rng)
        return self.gradients.next(rollout, finite, mark), rollout

    def save(self) -> Saved:
        """Everything it would continue from, as (JSON values, arrays)."""
        (values, arrays), (more, kept) = self.actor.save(), self.gradients.save()
        return values | more, arrays | kept

    def restore(self, values: Json, arrays: dict[str, Array]) -> None:
        """Continue from what `save` gave.

        Raises:
            ValueError: the environment's state could not be saved or does not come back.
        """
        self.actor.restore(values, arrays)
        self.gradients.restore(values, arrays)

    def close(self) -> None:
        """Release what its environments hold."""
        self.actor.close()


def work(worker: Worker, store: Store, directory: Path) -> None:
    """The life of a worker, under the run's update rule."""
    loop(worker, make_rule(worker.context.run, store, worker.actor.env), store, directory)


def loop(worker: Worker, rule: Any, store: Store, directory: Path) -> None:
    """Act and learn until the run's steps are used up or the parent says stop."""
    run, row, control, snapshot = worker.context.run, store.row, store.control, worker.policy.snapshot

    def stopped() -> bool:
        return bool(control[Word.STOP])

    burst = bursts_of(worker.gradients, store)
    while True:
        begun = perf_counter()
        rule.pull(snapshot)
        store.spans.add(Counter.T_PULL, begun, snapshot.version)
        row[Counter.BEAT] += 1
        if control[Word.PAUSE] > row[Counter.PAUSED] and snapshot.tick >= control[Word.PAUSE_TICK]:
            pause(worker, store, directory)
            continue  # no update was made during the pause
        if snapshot.steps >= run.total_steps:
            write_state(worker, directory)
            break
        if stopped():  # the parent has asked for states by a pause before
            break
        done = worker.compute(stopped)
        if done is None:
            break
        contribution, rollout = done
        if rollout is not None:
            worker.actor.report(rollout, store)
        rule.push(contribution)
        burst()
    rule.leave()
    row[Counter.PHASE] = Phase.LEFT
