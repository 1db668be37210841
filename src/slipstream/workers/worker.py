"""A worker that acts and learns (A3C, A2C, PPO): pull -> collect -> gradient -> push.

What it computes is a pure function of its seeds and of the snapshots it pulled, in order. Nothing else may enter: that
is what makes a recorded run replayable.
"""

from __future__ import annotations

from collections.abc import Callable
from dataclasses import replace
from pathlib import Path
from time import perf_counter

import numpy as np

from slipstream.assembly.normalization import get_normalizer_sizes
from slipstream.assembly.pipeline import normalizes_late
from slipstream.assembly.updates import make_rule
from slipstream.assembly.worker_context import WorkerContext
from slipstream.config.values import Json
from slipstream.experience.normalizer import normalize_rollout
from slipstream.rollout import Array, Rollout, Saved
from slipstream.rules import Rule
from slipstream.store.contribution import Contribution
from slipstream.store.counters import Counter, Phase
from slipstream.store.layout import Stage, Word
from slipstream.store.parameters import Store
from slipstream.store.running_stats import subtract_each
from slipstream.twins import compiled_twin
from slipstream.workers.actor import Actor
from slipstream.workers.lifecycle import pause, write_state
from slipstream.workers.updates.bursts import make_burst_runner
from slipstream.workers.updates.gradients import Gradients


class Worker:
    """An actor that computes gradients from its own rollouts. It knows nothing of update rules or processes."""

    def __init__(self, context: WorkerContext) -> None:
        self.context = context
        self.actor = Actor(context, learns=True)
        self.policy = self.actor.policy
        self.gradients = Gradients(context, self.policy, self.actor.env)
        self.late = normalizes_late(context.run)
        # A pull between collecting and learning brings the whole batch's statistics, or newer weights.
        self.pulls_again = self.late or context.run.learns_with_newer_weights
        self.held: Rollout | None = None  # the rollout that waits for that pull
        self.before = np.zeros(0)  # the normalizer's moments with which it was collected

    def compute(self, stopped: Callable[[], bool] = lambda: False) -> tuple[Contribution, Rollout | None] | None:
        """Compute the next contribution from the snapshot's weights, with its rollout if that is new.

        None if stopped.
        """
        context, snapshot, gradients = self.context, self.policy.snapshot, self.gradients
        context.row[Counter.PULLED] = snapshot.version
        if gradients.left:
            return gradients.compute_next_contribution(None), None
        if self.held is not None:
            return self._learn_from_held(self.held), None
        if gradients.settings.joint and snapshot.stage != Stage.COLLECT:  # it has joined in the middle of a batch
            return replace(gradients.make_empty_contribution(Stage.COLLECT), rollout=context.rollouts), None
        context.row[Counter.PHASE] = Phase.COLLECT
        rollout = self.actor.collector.rollout
        if not self.actor.collect(rollout, stopped):
            return None
        mark = context.count(rollout, snapshot.tick)
        finite = self.actor.check_finite()
        if finite and self.pulls_again:
            self.held, size = rollout, self.policy.normalizer.size
            self.before, moments = snapshot.moments[:size].copy(), np.zeros_like(rollout.moments)
            moments[:size], rollout.moments[:size] = rollout.moments[:size], 0  # exploration may still add to the rest
            return gradients.make_empty_contribution(Stage.EXCHANGE, moments, mark), rollout
        gradients.begin(rollout, finite, self.actor.rng)
        return gradients.compute_first_contribution(rollout, finite, mark), rollout

    def _learn_from_held(self, rollout: Rollout) -> Contribution:
        self.held, policy, run = None, self.policy, self.context.run
        if run.forgets:  # the weights have followed the new statistics
            policy.use_statistics()
            normalize_rollout(policy.normalizer, rollout, None, run.reward_scale)
        elif self.late:
            sizes = get_normalizer_sizes(policy.normalizer)
            gathered = subtract_each(policy.snapshot.moments[: len(self.before)], self.before, sizes)
            normalize_rollout(policy.normalizer, rollout, gathered, run.reward_scale)
        self.gradients.begin(rollout, True, self.actor.rng)
        return self.gradients.compute_first_contribution(rollout, True, 0)

    @property
    def may_pause(self) -> bool:
        """Whether its saved state would be complete; synchronous workers all agree on it."""
        return self.held is None and not (
            self.gradients.settings.joint and self.policy.snapshot.stage == Stage.EXCHANGE
        )

    def save(self) -> Saved:
        """Return the state that `restore` takes, as (JSON values, arrays)."""
        (values, arrays), (more, kept) = self.actor.save(), self.gradients.save()
        return values | more, arrays | kept

    def restore(self, values: Json, arrays: dict[str, Array]) -> None:
        """Restore the state that `save` returned.

        Raises:
            ValueError: the environment's state could not be saved or does not come back.
        """
        self.actor.restore(values, arrays)
        self.gradients.restore(values, arrays)

    def close(self) -> None:
        """Close the environments."""
        self.actor.close()


def run_under_rule(worker: Worker, store: Store, directory: Path) -> None:
    """Run a worker's loop under the run's update rule."""
    act_and_learn(worker, make_rule(worker.context.run, store, worker.actor.env), store, directory)


@compiled_twin("workers/updates/bursts.py")
def act_and_learn(worker: Worker, rule: Rule, store: Store, directory: Path) -> None:
    """Act and learn until the run's steps are used up or the parent says stop."""
    run, row, control, snapshot = worker.context.run, store.row, store.control, worker.policy.snapshot

    stopped = store.is_stopped

    burst = make_burst_runner(worker.gradients, store, rule)
    while True:
        begun = perf_counter()
        rule.pull(snapshot)
        store.spans.add(Counter.T_PULL, begun, snapshot.version)
        row[Counter.BEAT] += 1
        if control[Word.PAUSE] > row[Counter.PAUSED] and snapshot.tick >= control[Word.PAUSE_TICK] and worker.may_pause:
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
