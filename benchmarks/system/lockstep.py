"""An actor and a learner that take turns in one thread, so that two devices learn from the same experience."""

from __future__ import annotations

import tempfile
from collections.abc import Mapping
from contextlib import closing
from dataclasses import replace
from pathlib import Path

import numpy as np

from slipstream.assembly import store_contents
from slipstream.assembly.pipeline import make_sink
from slipstream.assembly.worker_context import WorkerContext
from slipstream.config.run import Run
from slipstream.examination.planning import make_plan, make_request
from slipstream.planning.completion import complete_run
from slipstream.store import parameters
from slipstream.store.counters import Counter
from slipstream.store.named_numbers import NamedNumbers
from slipstream.workers.actor import Actor
from slipstream.workers.learner import Learner
from slipstream.workers.learner_loop import make_updater


class Lockstep:
    """The parts of a run with one actor, which keeps its initial weights."""

    def __init__(self, env: str, options: Mapping[str, object], run: Run | None = None) -> None:
        """`run` takes the place of the plan."""
        request, objects = make_request(env, None, {"workers": 1, "backend": "thread", "record": False, **options})
        self.run = run = run or complete_run(make_plan(request, objects).run)
        self.directory = tempfile.TemporaryDirectory()
        room = Path(self.directory.name)
        layout, weights, _ = store_contents.plan_store(run, objects)
        (self.segment,) = parameters.create(layout, weights, room, "")
        self.stores = [parameters.Store(self.segment.path, seat) for seat in (0, 1)]
        acting, learning = (
            WorkerContext(
                run,
                objects,
                seat,
                0,
                row=store.row,
                log=lambda *_, **__: None,
                directory=room,
                numbers=NamedNumbers(store, print),
            )
            for seat, store in enumerate(self.stores)
        )
        self.actor, self.store = Actor(acting), self.stores[1]
        self.stores[0].read(self.actor.policy.snapshot)
        self.sink = make_sink(run, self.stores[0], self.actor.env, self.actor.policy.network, 0)
        self.learner = Learner(learning, self.store)
        self.updater = make_updater(self.learner, self.store)

    def collect(self) -> None:
        """Send one rollout to the learner."""
        self.actor.collect(rollout := self.sink.get_free_rollout(), lambda: False)
        self.actor.context.count(rollout, 0)
        self.sink.send(rollout)

    def learn_batch(self) -> None:
        """Make and publish the updates of one batch."""
        self.updater.pull()
        self.updater.learn_from_batch()
        self.updater.publish()

    def learn(self, updates: int) -> None:
        """Collect and learn in turn until the run has made at least this many updates."""
        while self.store.current.version < updates:
            self.collect()
            self.learn_batch()

    def close(self) -> None:
        """Release the environments and the store."""
        for part in (self.actor, self.learner, *self.stores, self.segment):
            part.close()
        self.directory.cleanup()


def compare_updates(env: str, options: Mapping[str, object], device: str, updates: int = 8) -> dict[str, float]:
    """Return the relative errors of a device's first updates against the CPU's: of the state and of the metrics."""
    sides, run = [], None  # both without kernels, whose noise is other than torch's
    for _ in range(2):
        with closing(Lockstep(env, {**options, "device": device, "kernels": False}, run)) as side:
            initial = side.store.current.weights.copy()
            side.learn(updates)
            slot, row = side.store.current, side.store.row
            state = {"weights": slot.weights, **slot.optimizer}
            values = {name: array - (initial if name in ("weights", "target") else 0) for name, array in state.items()}
            values |= {counter.name: row[counter] for counter in (Counter.LOSS, Counter.GRADIENT_NORM, Counter.UPDATES)}
            sides.append(values | {"moments": slot.moments.copy(), "steps": slot.steps})
            run = replace(side.run, device="cpu")
    return {
        name: float(np.linalg.norm(sides[0][name] - value) / (np.linalg.norm(value) + 1e-12))
        for name, value in sides[1].items()
    }
