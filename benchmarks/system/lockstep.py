"""An actor and a learner that take turns, so that a device and the CPU learn from the same experience."""

from __future__ import annotations

import tempfile
import threading
from collections.abc import Mapping
from contextlib import ExitStack, closing
from copy import deepcopy
from dataclasses import replace
from pathlib import Path

import numpy as np

from slipstream.assembly import store_contents
from slipstream.assembly.pipeline import make_sink, normalizes_late
from slipstream.assembly.updates import make_rule
from slipstream.assembly.worker_context import WorkerContext, get_arrays
from slipstream.config.run import Run
from slipstream.examination.planning import make_plan, make_request
from slipstream.planning.completion import complete_run
from slipstream.rollout import Rollout
from slipstream.store import parameters
from slipstream.store.counters import Counter
from slipstream.store.named_numbers import NamedNumbers
from slipstream.workers.actor import Actor
from slipstream.workers.learner import Learner
from slipstream.workers.learner_loop import make_updater
from slipstream.workers.worker import Worker


class Lockstep(ExitStack):
    """The parts of a run with one actor. This thread answers it, if it needs an inference server."""

    def __init__(self, env: object, options: Mapping[str, object], run: Run | None = None) -> None:
        """`run` takes the place of the plan."""
        super().__init__()
        settings = {"workers": 1, "backend": "thread", "record": False, "compile": False, **options}
        request, objects = make_request(env, settings.pop("torso", None), settings)
        self.run = run = run or complete_run(make_plan(request, objects).run)
        room = Path(self.enter_context(tempfile.TemporaryDirectory()))
        layout, weights, _ = store_contents.plan_store(run, objects)
        (segment,) = parameters.create(layout, weights, room, "")
        self.callback(segment.close)
        self.stores = [
            self.enter_context(closing(parameters.Store(segment.path, seat))) for seat in range(layout.workers)
        ]
        self.store = self.stores[-1]
        self.messages: list[str] = []
        contexts = [
            WorkerContext(run, objects, seat, 0, store.row, self._log, room, numbers=NamedNumbers(store, print))
            for seat, store in enumerate(self.stores)
        ]
        if not run.processes.has_learner:
            self.worker = self.enter_context(closing(Worker(contexts[0])))
            self.rule = make_rule(run, self.store, self.worker.actor.env)
            return
        self.actor = self.enter_context(closing(Actor(contexts[0], store=self.stores[0])))
        self.sink = make_sink(run, self.stores[0], self.actor.env, self.actor.policy.network, 0)
        self.learner = self.enter_context(closing(Learner(contexts[-1], self.store)))
        self.updater = make_updater(self.learner, self.store)
        self.enter_context(self.updater.open(is_serving=False) if run.has_owner else self.updater.open())

    def _log(self, level: str, message: str, **details: object) -> None:
        self.messages.append(message)

    def collect(self) -> Rollout:
        """Send one rollout to the learner, and return it."""
        actor, rollout = self.actor, self.sink.get_free_rollout()
        if actor.client is None:
            self.stores[0].read(actor.policy.snapshot)
            actor.collect(rollout, lambda: False)
        else:
            actor.client.pull(actor.policy.snapshot)
            thread = threading.Thread(target=actor.collect, args=(rollout, lambda: False), daemon=True)
            thread.start()
            while thread.is_alive():
                server = self.updater.server
                with server.lane.use():
                    server.answer(server.select_due_requests()[0])
                thread.join(1e-4)
        actor.context.count(rollout, 0)
        actor.screen()
        self.sink.send(rollout)
        return rollout

    def learn_batch(self) -> None:
        """Make and publish the updates of one batch."""
        self.updater.pull()
        self.updater.learn_from_batch()
        self.updater.publish()

    def learn(self, updates: int) -> list[Rollout]:
        """Collect and learn in turn until the run has made at least this many updates; return the rollouts."""
        rollouts = []
        while self.store.current.version < updates:
            rollouts.append(deepcopy(self.collect()))
            self.learn_batch()
        return rollouts

    def learn_from(self, rollout: Rollout) -> None:
        """Learn from a rollout of another run."""
        if not self.run.processes.has_learner:
            return self._learn_as_worker(rollout)
        own = self.sink.get_free_rollout()
        vars(own).update({name: value for name, value in vars(rollout).items() if name not in get_arrays(own)})
        for name, array in get_arrays(own).items():
            if name == "moments" or vars(rollout)[name] is None:
                vars(own)[name] = vars(rollout)[name]
            else:
                array[:] = vars(rollout)[name]
        self.sink.send(own)
        return self.learn_batch()

    def _learn_as_worker(self, rollout: Rollout) -> None:
        gradients = self.worker.gradients
        self.rule.pull(self.worker.policy.snapshot)
        gradients.begin(rollout, True, self.worker.actor.rng)
        self.rule.push(gradients.compute_first_contribution(rollout, True, 0))
        while gradients.left:
            self.rule.pull(self.worker.policy.snapshot)
            self.rule.push(gradients.compute_next_contribution(None))

    def read_results(self, initial: np.ndarray) -> dict[str, object]:
        """Return the changes of the state since the `initial` weights, and the sums of the metrics."""
        slot, row = self.store.current, self.store.row
        state = {"weights": slot.weights, **slot.optimizer}
        values = {name: array - (initial if name in ("weights", "target") else 0) for name, array in state.items()}
        values |= {counter.name: row[counter] for counter in (Counter.LOSS, Counter.GRADIENT_NORM, Counter.UPDATES)}
        return values | {"moments": slot.moments.copy(), "steps": self.store.progress()[1]}


def compare_updates(env: object, options: Mapping[str, object], device: str, updates: int = 8) -> dict[str, float]:
    """Return the relative errors of a device's first updates against the CPU path's: of the state and of the metrics.

    Each side draws its own order of minibatches, so they agree only if an epoch has one. The device `cpu` stands for
    the owner of a device on the CPU.
    """
    options = {**options, "device": device, "kernels": False}  # their noise is other than torch's
    if device == "cpu":
        options["split.inference"] = "server"
    with Lockstep(env, options) as side:
        initial = side.store.current.weights.copy()
        rollouts = side.learn(updates)
        found, run = side.read_results(initial), side.run
    if eager := [message for message in side.messages if "runs in eager torch" in message]:
        print(*eager, sep="\n")
    host = replace(run, device="cpu", split=replace(run.split, inference="local"), normalize_horizon=0)
    if normalizes_late(host) != normalizes_late(run):
        raise ValueError("the two sides would normalize at other times; give unit_invariant=False, or no normalization")
    with Lockstep(env, options | {"device": "cpu"}, host) as side:
        for rollout in rollouts:
            side.learn_from(rollout)
        expected = side.read_results(initial)
    return {
        name: float(np.linalg.norm(found[name] - value) / (np.linalg.norm(value) + 1e-12))
        for name, value in expected.items()
    }
