"""Updates on the host: each gradient goes to the update rule, and the kernels may add a burst of further ones."""

from __future__ import annotations

from contextlib import AbstractContextManager, nullcontext
from time import perf_counter

from slipstream.assembly.updates import make_rule
from slipstream.store.counters import Counter
from slipstream.store.parameters import Store
from slipstream.twins import compiled_twin
from slipstream.workers.learner import Learner
from slipstream.workers.updates.bursts import make_burst_runner


class HostUpdater:
    """An `Updater` that publishes every update by itself."""

    def __init__(self, learner: Learner, store: Store) -> None:
        self.learner = learner
        self.store = store
        self.rule = make_rule(learner.context.run, store, learner.env)
        self.burst = make_burst_runner(learner.gradients, store, self.rule, learner.source)

    def open(self) -> AbstractContextManager[None]:
        """See `Updater.open`: it needs nothing."""
        return nullcontext()

    def pull(self) -> None:
        """See `Updater.pull`."""
        begun = perf_counter()
        snapshot = self.learner.policy.snapshot
        self.rule.pull(snapshot)
        self.store.spans.add(Counter.T_PULL, begun, snapshot.version)
        self.store.row[Counter.BEAT] += 1

    @compiled_twin("workers/updates/bursts.py")
    def learn_from_batch(self) -> None:
        """Make one update for each minibatch of each epoch, or a single one if the algorithm has no minibatches."""
        if not self._update():
            return
        while self.learner.gradients.left:
            if self.store.is_stopped():
                return
            self.pull()
            self._update()
        begun = perf_counter()
        self.learner.source.release()
        self.store.spans.add(Counter.T_COLLECT, begun)

    def publish(self) -> None:
        """See `Updater.publish`: there are none."""

    def _update(self) -> bool:
        """Make the next update; return False if no batch has arrived."""
        contribution = self.learner.compute(self.store.is_stopped)
        if contribution is None:
            return False
        self.rule.push(contribution)
        self.burst()
        return True
