"""The process that steps one environment with the newest policy."""

from __future__ import annotations

import math
from pathlib import Path
from time import perf_counter

from slipstream.assembly.worker_context import WorkerContext
from slipstream.config.values import Json
from slipstream.learners.model_based.channel import Channel
from slipstream.learners.model_based.explorer import Explorer
from slipstream.learners.model_based.state import State
from slipstream.rollout import Array, Saved, Step
from slipstream.store.counters import Counter, Phase
from slipstream.store.layout import Snapshot
from slipstream.store.named_numbers import INFO
from slipstream.store.parameters import Store
from slipstream.workers.bookkeeping import report_episode, report_failures
from slipstream.workers.lifecycle import keep_working

SLICE_SECONDS = 0.01  # of steps between two looks at the store


class Actor:
    """See `lifecycle.Member`."""

    def __init__(self, context: WorkerContext, store: Store) -> None:
        self.context = context
        self.store = store
        self.explorer = Explorer(context.run, context.objects, context.index, context.incarnation)
        self.channel = Channel(store, self.explorer.transition.dtype)
        self.pulled = Snapshot(self.explorer.policy.weights, store.layout.moments)

    def save(self) -> Saved:
        """Return the state of the noise, and the open episode."""
        return self.explorer.save()

    def restore(self, values: Json, arrays: dict[str, Array]) -> None:
        """Continue only after a step that the learner has, as a replay knows no others."""
        slot = self.store.current
        steps = State(self.context.run, self.explorer.description, slot.optimizer).transitions[: slot.steps]
        is_own = (steps["worker"] == self.context.index) & (steps["incarnation"] == self.context.incarnation)
        if steps["serial"][is_own].max(initial=-1) + 1 != values["position"]["serial"]:
            raise ValueError("the checkpoint lacks their last steps")
        self.explorer.restore(values, arrays)

    def close(self) -> None:
        """Close the environment."""
        self.explorer.env.close()

    def count_allowed_steps(self) -> int:
        """Count the steps for which its ring has room, up to its share of those that the run has left."""
        waiting = self.channel.count_waiting()
        left = self.context.run.total_steps - self.store.current.steps - int(waiting.sum())
        return min(self.channel.depth - int(waiting[self.context.index]), math.ceil(left / len(waiting) ** 2))

    def play_slice(self, allowed: int) -> None:
        """Step for `SLICE_SECONDS`, at least once."""
        context = self.context
        context.row[Counter.PHASE] = Phase.COLLECT
        begun = perf_counter()
        version = context.row[Counter.PULLED] = self.store.read(self.pulled)
        steps = 0
        self.explorer.acting_seconds = 0.0
        while not steps or (steps < allowed and perf_counter() < begun + SLICE_SECONDS):
            step = self.explorer.step(version)
            self.channel.send(context.index, self.explorer.transition)
            self._report(step)
            steps += 1
        context.row[Counter.ROLLOUTS] += 1
        context.spans.add(Counter.T_ENVIRONMENT, begun + self.explorer.acting_seconds)
        context.spans.add(Counter.T_COLLECT, begun, version, steps)
        if steps == allowed:
            self.store.bell.ring(self.store.layout.actors)

    def _report(self, step: Step) -> None:
        context = self.context
        position = self.explorer.position
        context.row[Counter.STEPS] += 1
        if math.isfinite(reward := float(step.reward[0])):
            context.row[Counter.REWARD] += reward
            context.row[Counter.REWARDED] += 1
        report_failures(context, self.explorer.env)
        for name, (total, count) in (step.info or {}).items():
            context.numbers.add(INFO + name, total, count)
        if self.explorer.unrecorded is not None:
            report_episode(context, self.store, *self.explorer.unrecorded, math.nan, None)
            self.explorer.unrecorded = None
        if step.terminated[0] or step.truncated[0]:
            success = math.nan if step.success is None else float(step.success[0])
            report_episode(context, self.store, position.total, position.age, success, (step.last_infos or {}).get(0))


def act(actor: Actor, store: Store, directory: Path) -> None:
    """Step until the run's steps are used up or the parent says stop."""
    store.row[Counter.ACTIVE] = 1
    while keep_working(actor, store, directory):
        if (allowed := actor.count_allowed_steps()) > 0:
            actor.play_slice(allowed)
            continue
        store.row[Counter.PHASE] = Phase.WAIT
        begun = perf_counter()
        store.bell.wait()
        store.spans.add(Counter.T_WAIT, begun)
