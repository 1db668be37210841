"""The actor: pull -> collect -> send to the learner. It waits while there is no room, and is paused like a worker."""

from __future__ import annotations

from collections.abc import Callable
from pathlib import Path
from threading import current_thread, main_thread
from time import perf_counter

import numpy as np

from slipstream.assembly.environment import make_environment, seed_worker
from slipstream.assembly.exploration import compute_epsilons
from slipstream.assembly.features import list_features
from slipstream.assembly.pipeline import describe_mailbox, make_collector, make_sink
from slipstream.assembly.policy_copy import PolicyCopy
from slipstream.assembly.worker_context import WorkerContext, get_arrays
from slipstream.config.process_layout import Topology
from slipstream.config.seeding import Role, derive_seeds
from slipstream.config.values import Json
from slipstream.envs.core.environment import has_separate_copies
from slipstream.envs.core.snapshot import get_generator_state, restore_generator
from slipstream.experience.inference_client import InferenceClient, read_form
from slipstream.experience.rollout_queue import RolloutRing
from slipstream.exploration.action_noise import ActionNoise
from slipstream.rollout import Array, Rollout, Saved
from slipstream.store import episode_ring
from slipstream.store.counters import Counter, Phase
from slipstream.store.layout import Word
from slipstream.store.parameters import Store
from slipstream.system.processes import lower_priority
from slipstream.workers.lifecycle import pause, write_state

ACTOR_NICENESS = 5  # where cores are few the learner goes first, as actors soon wait for it (measured: 8 % faster)


class Actor:
    """Steps environments with a policy: its collector and exploration rates."""

    def __init__(self, context: WorkerContext, learns: bool = False, store: Store | None = None) -> None:
        """With `learns`, the same worker also computes gradients. The `store` has an inference server's mailboxes."""
        run, objects, index, incarnation = context.run, context.objects, context.index, context.incarnation
        self.context = context
        seed = derive_seeds(run, Role.ENVIRONMENT, index, incarnation)
        first, outputs = index * run.copies, context.directory / "outputs" / f"worker{index}"
        seed_worker(run, objects, seed)
        self.env = make_environment(run, objects, run.copies, seed, training=True, first=first, outputs=outputs)
        seed_worker(run, objects, seed, self.env)
        if has_separate_copies(self.env):
            self.env.group_size = run.group_size
        self.client: InferenceClient | None = None
        if store is not None and run.is_served:
            shapes = describe_mailbox(run, self.env, read_form(store))
            self.client = InferenceClient(store, index, shapes, run.algo.rollout_steps)
        self.policy = PolicyCopy(run, objects, self.env, learns, self.client)
        self.features = list_features(run)
        hooks = [feature.join_actor(context, self.env) for feature in self.features]
        self.before_rollout = [hook for hook in hooks if hook is not None]
        self.collector = make_collector(context, self.policy, self.env)

    @property
    def rng(self) -> np.random.Generator:
        """The generator of its actions."""
        return self.collector.rng

    def collect(self, rollout: Rollout, stopped: Callable[[], bool]) -> bool:
        """Fill `rollout` with the weights pulled last; False if stopped."""
        context, snap = self.context, self.policy.snapshot
        self.policy.use_statistics()
        self._prepare(stopped)
        self._stagger()
        context.row[Counter.PULLED], begun = snap.version, perf_counter()
        self.collector.rollout = rollout

        def count_step() -> bool:
            context.row[Counter.OPEN_STEPS] += context.run.copies * self.env.agents
            return stopped()

        whole = self.collector.collect(snap.version, count_step if context.run.waits_or_is_expensive else stopped)
        context.row[Counter.OPEN_STEPS] = 0
        if whole is None:
            return False
        context.spans.add(Counter.T_COLLECT, begun, snap.version, rollout.samples)
        return True

    def _prepare(self, stopped: Callable[[], bool]) -> None:
        """Call the features' hooks, and set each environment's epsilon for these weights."""
        steps = self.policy.snapshot.steps
        for hook in self.before_rollout:
            hook(steps, stopped)
        run, rows = self.context.run, self.context.run.copies * self.env.agents
        if isinstance(noise := self.collector.selector.sample, ActionNoise):
            streams = self.context.index * rows + np.arange(len(self.collector.starts))
            noise.epsilon = self.collector.rollout.epsilon = compute_epsilons(
                run, steps, streams, rows * run.worker_count, self.features
            )

    def _stagger(self) -> None:
        """See `Run.stagger`."""
        run, done = self.context.run, self.context.rollouts
        abilities = self.env.abilities
        if 0 < done * run.algo.rollout_steps < run.stagger and abilities.single_agent and abilities.resets_one_copy:
            for row in range(0, run.copies, run.group_size):
                place = (row * run.worker_count + self.context.index * run.group_size) / (run.copies * run.worker_count)
                if int(place * run.stagger / run.algo.rollout_steps) == done:
                    self.env.replace(row)

    def check_finite(self) -> bool:
        """Whether the environment's raw outputs were finite; environments that returned others are reset.

        Checks the values before normalization and clipping.
        """
        c = self.collector
        seen = c.rollout.obs if c.raw is None else c.raw
        good = np.isfinite(c.raw_reward)
        if seen.dtype.kind == "f" and np.count_nonzero(finite := np.isfinite(seen[1:])) < finite.size:
            good = good & finite.reshape(*good.shape, -1).all(-1)
        if np.count_nonzero(good) == good.size:
            return True
        t, b = (int(i[0]) for i in np.nonzero(~good))
        what = "reward" if not np.isfinite(c.raw_reward[t, b]) else "observation"
        arrays = {**get_arrays(c.rollout), "raw_reward": c.raw_reward, **({} if c.raw is None else {"raw_obs": c.raw})}
        why = f"{what} of environment {b} not finite at step {t} of the rollout"
        self.context.report_non_finite(why, self.policy.snapshot, arrays)
        c.drop(np.flatnonzero(~good.all(0)))
        return False

    def screen(self) -> None:
        """Invalidate a rollout with NaN. It is still sent, because its slot is reserved."""
        if self.check_finite():
            self.context.row[Counter.NONFINITE_IN_A_ROW] = 0
        else:
            self.collector.invalidate_rollout()
            self.context.row[Counter.ROLLOUTS_DROPPED] += 1

    def report(self, rollout: Rollout, store: Store) -> None:
        """Write finished episodes to the ring that the parent reads; see `EPISODE_FIELDS`."""
        steps = max(self.policy.snapshot.steps, int(store.control[Word.LEARNED_STEPS]))
        report_episodes(rollout, store, self.context.index, steps)
        # Agents with different actions have masks of Slipstream's own.
        if rollout.mask is not None and self.env.has_masks:
            self.context.row[Counter.MASKS] = 1

    def save(self) -> Saved:
        """Return the state that `restore` takes, as (JSON values, arrays)."""
        values: Json = {"rng": get_generator_state(self.rng), "env": None}
        values["env"], arrays = self.collector.save()
        return values, arrays

    def restore(self, values: Json, arrays: dict[str, Array]) -> None:
        """Restore the state that `save` returned.

        Raises:
            ValueError: the environment's state could not be saved or does not come back.
        """
        self.collector.restore(values["env"], arrays)
        self.collector.rng = restore_generator(values["rng"])

    def close(self) -> None:
        """Close the environments."""
        self.env.close()


def report_episodes(rollout: Rollout, store: Store, worker: int, before: int) -> None:
    """Publish a rollout's finished episodes; `before` are the steps of the run at its start."""
    if not rollout.episodes:
        return
    row = store.rows[worker]
    per_row = rollout.valid.sum(1).cumsum()
    for i, (t, total, length, opponent, success) in enumerate(rollout.episodes):
        head = int(row[Counter.EPISODE_HEAD])
        numbers = total, length, before + int(per_row[t]), perf_counter(), opponent, success
        episode_ring.write(store, worker, head, numbers, episode_ring.encode(rollout.last_infos.get(i)))
        row[Counter.EPISODE_HEAD] = head + 1
        row[Counter.EPISODES] += 1


def make_actor(context: WorkerContext, store: Store) -> Actor:
    """Make an actor, and lower its CPU priority below the learner's."""
    # not a thread that the learner shares the interpreter with, nor an actor whose simulator waits for its actions
    # A process cannot raise its priority again for its next job.
    run = context.run
    if current_thread() is main_thread() and not (run.waits or run.uses_pool) and run.replay.throttle:
        lower_priority(ACTOR_NICENESS)  # before the environment starts threads of its own, which take it over
    return Actor(context, store=store)


def act(actor: Actor, store: Store, directory: Path) -> None:
    """Collect until the run's steps are used up or the parent says stop."""
    run, snapshot = actor.context.run, actor.policy.snapshot
    outbox = make_sink(run, store, actor.env, actor.policy.network, actor.context.index)
    row, control = store.row, store.control
    rounds = outbox.tally if isinstance(outbox, RolloutRing) and run.processes.topology is Topology.ROUNDS else None
    independent = (
        run.processes.topology is Topology.INDEPENDENT
    )  # it neither pauses nor saves its state, and may end anywhere

    stopped = store.is_stopped

    def is_finished() -> bool:  # in rounds the weights that it acts with decide, so that timing does not
        return stopped() or (snapshot.steps if rounds else store.progress()[1]) >= run.total_steps

    row[Counter.ACTIVE] = 1
    while True:
        row[Counter.PHASE] = Phase.WAIT
        while outbox.full() and not is_finished():  # back-pressure
            begun = perf_counter()
            row[Counter.BEAT] += 1
            store.bell.wait()
            store.spans.add(Counter.T_BLOCKED, begun)
        # The learner bounds the policy lag, so it must not assume a later version than the one pulled.
        row[Counter.PULLED] = store.progress()[0]
        row[Counter.PHASE], begun = Phase.COLLECT, perf_counter()
        if actor.client is not None:
            actor.client.pull(snapshot)
        elif rounds is None:
            store.read(snapshot)
        else:
            store.read_kept(rounds.next, snapshot)
        store.spans.add(Counter.T_PULL, begun, snapshot.version)
        row[Counter.BYTES_DOWN] += snapshot.weights.nbytes
        row[Counter.BEAT] += 1
        requested = control[Word.PAUSE] > row[Counter.PAUSED] and not independent
        if requested and (rounds is None or rounds.next > control[Word.PAUSE_TICK]):
            pause(actor, store, directory)
            continue
        if is_finished() or control[Word.FINISH]:
            if not independent:
                write_state(actor, directory)
            break
        rollout = outbox.get_free_rollout()
        if not actor.collect(rollout, is_finished if independent else stopped):
            break
        actor.context.count(rollout, snapshot.tick)
        begun = perf_counter()
        actor.report(rollout, store)
        actor.screen()
        row[Counter.STEPS] += rollout.samples
        row[Counter.BYTES_ROLLOUTS] += outbox.send(rollout)
        store.spans.add(Counter.T_SEND, begun, snapshot.version)
    row[Counter.ACTIVE] = 0
    row[Counter.PHASE] = Phase.LEFT
