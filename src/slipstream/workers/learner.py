"""The learner: batches from the rollout queue or the replay buffer -> gradient -> push.

All its state is in shared memory, so it can be killed and restarted at any time.
"""

from __future__ import annotations

from collections.abc import Callable
from time import perf_counter

from slipstream.assembly.environment import Described, get_description
from slipstream.assembly.features import list_features
from slipstream.assembly.pipeline import make_source, normalizes_late
from slipstream.assembly.policy_copy import PolicyCopy
from slipstream.assembly.worker_context import WorkerContext
from slipstream.config.values import Json
from slipstream.envs.core.environment import Environment
from slipstream.envs.core.snapshot import get_generator_state, restore_generator
from slipstream.envs.description import describe
from slipstream.experience.normalizer import normalize_rollout
from slipstream.experience.replay_buffer.batches import ReplayBatches
from slipstream.experience.rollout_queue import RolloutQueue
from slipstream.rollout import Array, Drawn, Rollout, Saved
from slipstream.store.contribution import Contribution
from slipstream.store.counters import Counter, Phase
from slipstream.store.parameters import Store
from slipstream.twins import compiled_twin
from slipstream.workers.updates.gradients import Gradients


class Learner:
    """Computes gradients from the actors' experience: rollouts, or batches from the replay buffer."""

    def __init__(self, context: WorkerContext, store: Store) -> None:
        run, objects = context.run, context.objects
        self.context = context
        self.env: Described = get_description(run, objects)
        self.opened: Environment | None = None
        for feature in list_features(run):
            self.opened = self.opened or feature.open_learner_environment(context, describe(self.env))
        if self.opened is not None:
            self.env = self.opened
        self.policy = PolicyCopy(run, objects, self.env, learns=True)
        self.source: RolloutQueue | ReplayBatches = make_source(context, store, self.env, self.policy.network)
        if isinstance(self.source, ReplayBatches):
            self.source.memory.lagrangian = self.policy.lagrangian
        self.gradients = Gradients(context, self.policy, self.env)
        self.late = normalizes_late(run)
        self.forgetting = store.layout.forgetting if run.forgets else None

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
            self.normalize_rollout(fresh)
        context.spans.add(Counter.T_COLLECT, begun, snapshot.version, fresh.steps)
        return fresh

    def normalize_rollout(self, batch: Rollout) -> None:
        """Normalize a raw batch. Statistics that forget change first, as they will in the store before its update."""
        policy = self.policy
        reward_scale = self.context.run.reward_scale
        if self.forgetting is None:
            normalize_rollout(policy.normalizer, batch, batch.moments, reward_scale)
            return
        self.forgetting.merge(policy.snapshot.moments, batch.moments, policy.snapshot.weights)
        policy.snapshot.gathered = -1  # the next pull copies the moments in any case
        policy.use_statistics()
        normalize_rollout(policy.normalizer, batch, None, reward_scale)

    @compiled_twin("workers/updates/bursts.py")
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
