"""The learner: batches from the rollout queue or the replay buffer -> gradient -> push.

All its state is in shared memory, so it can be killed and restarted at any time.

The code for one update has a compiled twin in `training/workers/bursts.py`, which an edit to this file turns off.
"""

from __future__ import annotations

from collections.abc import Callable
from dataclasses import replace
from pathlib import Path
from time import perf_counter

from slipstream.config.machine import set_torch_threads
from slipstream.config.seeding import Role, derive_seeds
from slipstream.config.values import Json
from slipstream.envs.core import instances
from slipstream.envs.core.snapshot import get_generator_state, restore_generator
from slipstream.experience.normalizer import normalize_rollout
from slipstream.experience.replay_buffer.batches import ReplayBatches
from slipstream.experience.rollout_queue import RolloutQueue
from slipstream.rollout import Array, Drawn, Environment, Rollout, Saved
from slipstream.store.contribution import Contribution
from slipstream.store.counters import Counter, Phase
from slipstream.store.layout import Word
from slipstream.store.parameters import Store
from slipstream.training.assembly.environment import Described, assign_env_indices, get_description, make_environment
from slipstream.training.assembly.normalization import uses_hindsight
from slipstream.training.assembly.pipeline import make_source, normalizes_late
from slipstream.training.assembly.policy_copy import PolicyCopy
from slipstream.training.assembly.updates import make_rule
from slipstream.training.assembly.worker_context import WorkerContext
from slipstream.training.workers.bursts import make_burst_runner
from slipstream.training.workers.gradients import Gradients
from slipstream.training.workers.lifecycle import pause, write_state


class Learner:
    """Computes gradients from the actors' experience: rollouts, or batches from the replay buffer."""

    def __init__(self, context: WorkerContext, store: Store) -> None:
        run, objects = context.run, context.objects
        self.context = context
        self.env: Described = get_description(run, objects)
        self.opened: Environment | None = None
        if uses_hindsight(run) and (self.env.relabels or run.hierarchy.every):  # HER calls its compute_reward
            self.env = self.opened = _make_reward_environment(context)
        self.policy = PolicyCopy(run, objects, self.env, learns=True)
        self.source: RolloutQueue | ReplayBatches = make_source(context, store, self.env, self.policy.network)
        self.gradients = Gradients(context, self.policy, self.env)
        self.late = normalizes_late(run)

    def take_batch(self, stopped: Callable[[], bool]) -> Rollout | Drawn | None:
        """Wait for the next batch and normalize it; return None if `stopped()`, or if the actors have paused."""
        context, snapshot, source = self.context, self.policy.snapshot, self.source
        self.policy.use_statistics()
        context.row[Counter.PHASE], begun = Phase.COLLECT, perf_counter()
        if isinstance(source, ReplayBatches):
            source.progress = snapshot.steps
        fresh = source.collect(snapshot.version, stopped)
        if fresh is None:
            return None
        if isinstance(source, ReplayBatches) and len(snapshot.moments):
            source.normalize(self.policy.normalizer, self.policy.exploration)
        if self.late and isinstance(fresh, Rollout):
            normalize_rollout(self.policy.normalizer, fresh, fresh.moments, context.run.reward_scale)
        context.spans.add(Counter.T_COLLECT, begun, snapshot.version, fresh.steps)
        return fresh

    def compute(self, stopped: Callable[[], bool] = lambda: False) -> Contribution | None:
        """Compute the next gradient, with the rollouts that it consumes and records; return None if stopped."""
        context, snapshot, source, fresh, mark = self.context, self.policy.snapshot, self.source, None, 0
        context.row[Counter.PULLED] = snapshot.version
        begins = not self.gradients.left
        if begins:
            if (fresh := self.take_batch(stopped)) is None:
                return None
            mark = context.count(fresh, snapshot.tick, isinstance(source, RolloutQueue))
            self.gradients.begin(fresh, True, source.rng)
        contribution = self.gradients.compute_next_contribution(fresh, mark=mark)
        if begins:
            contribution.sources = source.sources
        if not self.gradients.left:
            contribution.taken = source.taken
        return contribution

    def save(self) -> Saved:
        """Return the state that `restore` takes, as (JSON values, arrays)."""
        values, arrays = self.gradients.save()
        values |= {"rng": get_generator_state(self.source.rng), "env": None}
        if isinstance(self.source, ReplayBatches):
            values["recall"], kept = self.source.save()
            arrays |= kept
        return values, arrays

    def restore(self, values: Json, arrays: dict[str, Array]) -> None:
        """Restore the state that `save` returned."""
        self.source.rng = restore_generator(values["rng"])
        self.gradients.restore(values, arrays)
        if isinstance(self.source, ReplayBatches):
            self.source.restore(values["recall"], arrays)

    def close(self) -> None:
        """Close the learner's environment, if it is still open."""
        if self.opened is not None and not self.context.objects.reward_model:
            self.opened.close()


def _make_reward_environment(context: WorkerContext) -> Environment:
    """Make an environment that only computes rewards; an exclusive one is replaced by a closed copy."""
    run, objects, index = context.run, context.objects, context.index
    if objects.reward_model:
        objects = replace(objects, env=lambda **_: instances.copy_of(context.objects.reward_model))
    first = assign_env_indices(run)["learners"] + index - run.worker_count
    sequence = derive_seeds(run, Role.ENVIRONMENT, index, context.incarnation)
    return make_environment(replace(run, time_limit=0), objects, 1, sequence, training=True, first=first)


def learn(learner: Learner, store: Store, directory: Path) -> None:
    """Learn until the run's steps are used up or the parent says stop."""
    run, source, gradients, snapshot = learner.context.run, learner.source, learner.gradients, learner.policy.snapshot
    set_torch_threads(run.split.threads)
    rule, row, control = make_rule(run, store, learner.env), store.row, store.control
    burst = make_burst_runner(gradients, store, rule, source)
    while not control[Word.STOP]:
        begun = perf_counter()
        rule.pull(snapshot)
        store.spans.add(Counter.T_PULL, begun, snapshot.version)
        row[Counter.BEAT] += 1
        if snapshot.steps >= run.total_steps and not gradients.left:
            write_state(learner, directory)
            break
        if not gradients.left and control[Word.PAUSE] > row[Counter.PAUSED] and source.is_drained():
            pause(learner, store, directory)
            continue
        contribution = learner.compute(store.is_stopped)
        if contribution is None:
            continue
        rule.push(contribution)
        burst()
        if not gradients.left:
            begun = perf_counter()
            source.release()
            store.spans.add(Counter.T_COLLECT, begun)
    if isinstance(source, RolloutQueue):
        row[Counter.ROLLOUTS_DROPPED] += source.count_remaining()
    row[Counter.PHASE] = Phase.LEFT
