"""The actor of an external environment. It lives in the program's process, and acts in the program's own threads."""

from __future__ import annotations

import copy
import threading
import time
from collections import deque
from pathlib import Path

import numpy as np

from slipstream.assembly.environment import get_description
from slipstream.assembly.exploration import compute_epsilons
from slipstream.assembly.pipeline import make_collector, make_sink
from slipstream.assembly.policy_copy import PolicyCopy
from slipstream.assembly.worker_context import WorkerContext, get_arrays
from slipstream.config.values import Json
from slipstream.envs.core.environment import Environment
from slipstream.errors import ArgumentError
from slipstream.experience.collector import Collector
from slipstream.experience.rollout_queue import RolloutRing
from slipstream.experience.streams import Report, Stream
from slipstream.exploration.action_noise import ActionNoise
from slipstream.rollout import Array, Rollout, Saved
from slipstream.store.counters import Counter, Phase
from slipstream.store.layout import Word
from slipstream.store.parameters import Store
from slipstream.warning import warn
from slipstream.workers.actor import report_episodes

MAX_OPEN_EPISODES = 4096  # that are open at once
MAX_BACKLOG_STEPS = 512  # steps that may wait for room in the replay buffer
POLL_SECONDS = 0.01
BEHIND = (
    "the program makes steps faster than the learner uses them, so some are dropped and not counted; with wait=True "
    "(--wait) the program waits for the learner instead"
)


class ExternalActor:
    """A controller that gives each open episode a `Stream`, and sends their rollouts to the learner.

    Attributes:
        ready: the learner has started.
        leaving: the program has ended, so the run ends once the learner has all steps.
        over: the segment has ended. Open episodes still get actions, and nothing is sent.
    """

    def __init__(self, context: WorkerContext, store: Store, wait: bool) -> None:
        """With `wait`, the actor waits for room at the learner instead of dropping a rollout."""
        run = context.run
        self.context, self.store, self.wait = context, store, wait
        self.description = get_description(run, context.objects)
        self.policy = PolicyCopy(run, context.objects, self.description, learns=False)
        self.sink = make_sink(run, store, self.description, self.policy.network, context.index)
        self.lock = threading.Lock()  # of the store
        self.streams: list[Stream] = []
        self.idle: deque[Stream] = deque()
        self.backlog: deque[Rollout] = deque()
        self.ready = self.leaving = self.over = self.paused = self.warned = False
        self._pull()

    # -- in the program's threads, one at a time ---------------------------------------------------

    def open(self, first: Report, total_reward: float, length: int) -> Stream:
        """See `Controller.open`."""
        if self.idle and not length:
            (stream := self.idle.pop()).restart(first)
            return stream
        if len(self.streams) >= MAX_OPEN_EPISODES:
            raise ArgumentError(
                f"act: the limit of {MAX_OPEN_EPISODES:,} open episodes is reached; end or abandon some"
            )
        self.streams.append(stream := Stream(self.description, first, self._make_collector, self._begin, self._deliver))
        stream.collector.returns[0], stream.collector.lengths[0] = total_reward, length
        return stream

    def release(self, play: Stream) -> None:
        """See `Controller.release`."""
        if play.intact:
            self.idle.append(play)

    def leave(self) -> None:
        """Send the steps of all open rollouts, and have the run end."""
        self.wait = True
        for stream in () if self.over else self.streams:
            stream.flush()
        self.leaving = True

    def _make_collector(self, env: Environment) -> Collector:
        return make_collector(self.context, self.policy, env, len(self.streams))

    def _pull(self) -> None:
        self.store.read(self.policy.snapshot)
        self.policy.use_statistics()

    def _begin(self, collector: Collector) -> int:
        snapshot = self.policy.snapshot
        with self.lock:
            if not self.over and self.store.tick != snapshot.tick:
                self._pull()
        if isinstance(noise := collector.selector.sample, ActionNoise):
            noise.epsilon = compute_epsilons(self.context.run, snapshot.steps, np.zeros(1, np.int64), 1)
        return snapshot.version

    def _deliver(self, rollout: Rollout) -> None:
        while rollout.samples:
            with self.lock:
                if self.over:
                    return
                if self._send_backlog() or not self.wait:
                    return self._accept(rollout)
            time.sleep(POLL_SECONDS / 20)

    def _accept(self, rollout: Rollout) -> None:
        context, row = self.context, self.context.row
        context.count(rollout, self.policy.snapshot.tick)
        report_episodes(rollout, self.store, context.index, self.policy.snapshot.steps)
        if self._send_backlog():
            self._send(rollout)
        elif context.run.has_replay and len(self.backlog) * len(rollout.action) < MAX_BACKLOG_STEPS:
            self.backlog.append(copy.deepcopy(rollout))
        else:
            row[Counter.ROLLOUTS_DROPPED] += 1
            if not self.warned and row[Counter.ROLLOUTS_DROPPED] * len(rollout.action) > context.run.total_steps / 10:
                self.warned = True
                warn("speed", BEHIND, to=context.log)

    def _send_backlog(self) -> bool:
        """Send the waiting rollouts, and return whether there is room for another."""
        run, sink = self.context.run, self.sink
        # where steps are cheap, a lower policy lag is worth more than a third batch in the queue
        spare = run.split.batch if run.step_cost != "expensive" else 0
        while not (self.paused or (sink.full(spare) if isinstance(sink, RolloutRing) else sink.full())):
            if not self.backlog:
                return True
            self._send(self.backlog.popleft())
        return False

    def _send(self, rollout: Rollout) -> None:
        if isinstance(self.sink, RolloutRing):
            slot = self.sink.get_free_rollout()
            shared = get_arrays(slot).keys() - {"mask", "mask_after", "moments"}
            for name, value in vars(rollout).items():
                np.copyto(vars(slot)[name], value) if name in shared else setattr(slot, name, value)
            rollout = slot
        if rollout.mask is not None and not rollout.mask.all():
            self.context.row[Counter.MASKS] = 1
        self.context.row[Counter.STEPS] += rollout.samples
        self.context.row[Counter.BYTES_ROLLOUTS] += self.sink.send(rollout)

    # -- in its own thread -------------------------------------------------------------------------

    def attend(self, store: Store, directory: Path) -> None:
        """Send heartbeats and obey pauses until the segment ends, however long the program is silent."""
        run, row, control, first = self.context.run, store.row, store.control, store.progress()[1]
        row[Counter.ACTIVE], row[Counter.PHASE] = 1, Phase.COLLECT
        while not control[Word.STOP] and (steps := store.progress()[1]) < run.total_steps:
            row[Counter.BEAT] += 1
            self.ready = self.ready or bool(store.rows[run.worker_count, Counter.BEAT])
            request = int(control[Word.PAUSE])
            paused = run.has_replay and bool(control[Word.RESUME] < request)
            if paused or self.paused or self.backlog:
                with self.lock:
                    self.paused, row[Counter.PAUSED] = paused, request
                    self._send_backlog()
            if self.leaving and not self.backlog:
                row[Counter.ACTIVE] = 0  # so that the learner takes a smaller batch
                if steps - first >= row[Counter.STEPS]:
                    break
            time.sleep(POLL_SECONDS)
        row[Counter.ACTIVE], row[Counter.PHASE] = 0, Phase.LEFT

    def save(self) -> Saved:
        """Save nothing, as the program owns the state of its episodes."""
        return {}, {}

    def restore(self, values: Json, arrays: dict[str, Array]) -> None:
        """See `save`."""

    def close(self) -> None:
        """Stop using the store."""
        self.over = True
        with self.lock:
            self.context.numbers.store = None
