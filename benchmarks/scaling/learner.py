"""Default PPO on a large machine: the costs of its parts, the error of the model, and its predictions.

    python -m benchmarks.scaling.learner [--parts shards model] [--turns 5]

shards  the learner alone with minibatches of 960, on one core and with two shards on two, in turns
model   the costs of `planning/throughput.py` on an environment of 20 us; real runs on one and two cores
beside
        the model; and predictions for more cores. These assume that a core is as fast beside others as alone

Pinning needs Linux.
"""

from __future__ import annotations

import argparse
import os
import statistics
import sys
import tempfile
from collections.abc import Iterator
from contextlib import closing, contextmanager
from dataclasses import replace
from pathlib import Path
from time import perf_counter
from typing import Any

import gymnasium as gym
import numpy as np

from benchmarks.common.figures import about, median_and_range
from benchmarks.common.processes import on_cores
from slipstream.assembly.pipeline import make_sink
from slipstream.assembly.store_contents import plan_store
from slipstream.assembly.worker_context import WorkerContext
from slipstream.config.facts import Facts
from slipstream.config.run import Run
from slipstream.config.user_code.user_objects import UserObjects
from slipstream.examination.planning import make_plan, make_request
from slipstream.nets.kernels.timing import time_overhead
from slipstream.planning import throughput
from slipstream.planning.completion import complete_run
from slipstream.planning.plan import Plan
from slipstream.planning.resolver import resolve_again
from slipstream.planning.throughput import Costs
from slipstream.store import recording
from slipstream.store.parameters import Store, create
from slipstream.workers.actor import Actor
from slipstream.workers.learner import Learner
from slipstream.workers.updates.host import HostUpdater

ENV = f"{Path(__file__).absolute()}:Plant"
STEP_SECONDS = 20e-6
FACTS = Facts("gaussian", features=8, dimensions=1, batched_step_seconds=STEP_SECONDS)
LONG = 30_000_000  # steps, for which the batch is the largest
WARM_UP_BATCHES, BATCHES = 2, 8


class Plant(gym.Env):
    """An environment whose step computes for 20 us."""

    observation_space = gym.spaces.Box(-np.inf, np.inf, (8,), np.float32)
    action_space = gym.spaces.Box(-1, 1, (1,), np.float32)

    def reset(self, *, seed: int | None = None, options: Any = None) -> tuple[np.ndarray, dict[str, Any]]:
        super().reset(seed=seed)
        self.states = self.np_random.standard_normal((201, 8), np.float32)
        self.time = 0
        return self.states[0], {}

    def step(self, action: np.ndarray) -> tuple[np.ndarray, float, bool, bool, dict[str, Any]]:
        end = perf_counter() + STEP_SECONDS
        reward = -(float(action[0] - self.states[self.time, 0] / 3) ** 2)
        self.time += 1
        while perf_counter() < end:
            pass
        return self.states[self.time], reward, False, self.time == 200, {}


def plan(steps: int, **options: Any) -> Plan:
    """Make the default plan, with further options."""
    request, objects = make_request(ENV, None, {"total_steps": steps, **options})
    return make_plan(request, objects, examine=lambda *_: FACTS)


def configure(workers: int = 2, copies: int = 128, steps: int = 30, shards: int = 1, **algo: int) -> Run:
    """Configure actors and a learner in rounds."""
    split = {"schedule": "rounds", "shards": shards}
    algo = {"rollout_steps": steps, "epochs": 2, "minibatches": 16, **algo}
    return complete_run(plan(LONG, workers=workers, copies=copies, split=split, algo=algo).run)


@contextmanager
def pin_to_cores(count: int) -> Iterator[None]:
    """Let this thread, and those that it starts, use only some cores."""
    cores = os.sched_getaffinity(0)
    os.sched_setaffinity(0, sorted(cores)[:count])
    try:
        yield
    finally:
        os.sched_setaffinity(0, cores)


def time_parts(run: Run) -> tuple[float, float]:
    """Measure the seconds of a rollout and of a batch's updates, which take turns in this process."""
    layout, weights, parts = plan_store(run, UserObjects())
    objects = UserObjects(description=parts.description)
    rollouts = []
    batches = []
    with tempfile.TemporaryDirectory() as place, pin_to_cores(run.split.shards):
        room = Path(place)
        (segment,) = create(layout, weights, room, "", np.zeros(layout.moments))
        with closing(segment), closing(recording.Recorder(room / "schedule.bin")) as recorder:
            store = Store(segment.path, run.worker_count, recorder)
            contexts = [
                WorkerContext(run, objects, index, incarnation=0, row=store.rows[index], log=print, directory=room)
                for index in range(run.worker_count + 1)
            ]
            actors = [Actor(context) for context in contexts[:-1]]
            sinks = [make_sink(run, store, actor.env, actor.policy.network, i) for i, actor in enumerate(actors)]
            updater = HostUpdater(Learner(contexts[-1], store), store)
            for _ in range(WARM_UP_BATCHES + BATCHES):
                rollouts.append(statistics.median(map(time_rollout, actors, sinks, [store] * len(actors))))
                begun = perf_counter()
                updater.pull()
                updater.learn_from_batch()
                batches.append(perf_counter() - begun)
            store.close()
    return statistics.median(rollouts[WARM_UP_BATCHES:]), statistics.median(batches[WARM_UP_BATCHES:])


def time_rollout(actor: Actor, sink: Any, store: Store) -> float:
    """Make one turn of an actor's loop."""
    begun = perf_counter()
    store.read(actor.policy.snapshot)
    rollout = sink.get_free_rollout()
    actor.collect(rollout, store.is_stopped)
    actor.context.count(rollout, actor.policy.snapshot.tick)
    actor.report(rollout, store)
    actor.screen()
    sink.send(rollout)
    return perf_counter() - begun


def print_shards(turns: int) -> None:
    """Print the speed-up of the learner."""
    print("\n| epochs | one core, us for each step | two shards on two cores, times as fast |\n" + "| --- " * 3 + "|")
    for epochs in (10, 2):
        runs = [configure(shards=shards, epochs=epochs, minibatches=8) for shards in (1, 2)]
        one, two = np.array([[time_parts(run)[1] for run in runs] for _ in range(turns)]).T
        each_step = 1e6 * one / throughput.count_batch_samples(runs[0])
        ratio = median_and_range((one / two).tolist(), ".2f")
        print(f"| {epochs} | {median_and_range(each_step.tolist(), '.1f')} | {ratio} |")


def measure_costs() -> Costs:
    """Solve the model for its costs, from runs that differ in one size each."""
    wide, usual = time_parts(configure())
    narrow, many_parts = time_parts(configure(workers=32, copies=8))
    short, _ = time_parts(configure(copies=8, steps=10))
    more_epochs = time_parts(configure(epochs=6))[1]
    # A tiny batch shows what an update and a shard cost beyond their arithmetic.
    tiny = {
        (shards, epochs): time_parts(configure(copies=4, steps=8, shards=shards, epochs=epochs))[1]
        for shards in (1, 2)
        for epochs in (2, 6)
    }
    samples, updates = 7_680, 32
    update = (tiny[1, 6] - tiny[1, 2]) / (2 * updates)
    gradient = (more_epochs - usual - 2 * updates * update) / (4 * samples)
    shard = ((tiny[2, 6] - tiny[2, 2]) / (2 * updates) - update) / 2
    part = (many_parts - usual) / 30
    parallel = samples * gradient * (2 + throughput.FORWARD_FRACTION)
    row = (wide - narrow) / (30 * 120)
    call = (narrow - short) / 20 - 8 * row
    costs = Costs(
        step=row - throughput.FORWARD_FRACTION / 2 * gradient,
        gradient=gradient,
        call=call,
        rollout=narrow - 30 * (call + 8 * row),
        update=update,
        shard=shard,
        sample=(usual - parallel - 2 * part - updates * update) / samples,
        part=part,
        thread=(tiny[2, 2] - tiny[1, 2]) / 2 - updates * shard,
    )
    return Costs(**{name: max(0.0, seconds) for name, seconds in vars(costs).items()})


def predict(steps: int, cores: int, costs: Costs) -> tuple[Run, float]:
    """Return the default run on so many cores, and its predicted steps/s."""
    default = plan(steps)
    machine = replace(default.machine, time_gradient=lambda *_: costs.gradient)
    facts = replace(FACTS, batched_step_seconds=costs.step)
    run = resolve_again(replace(default, machine=machine, facts=facts), cores=cores).run
    return run, throughput.predict_speed(run, costs, cores)


def measure_speed(cores: int, seed: int) -> float:
    """Measure the steps/s of eight seconds of a long run."""
    with tempfile.TemporaryDirectory() as place:
        options = f"--total-steps {LONG} --limits.max-seconds 8 --no-verdict --seed {seed} --json".split()
        command = [sys.executable, "-m", "slipstream", "train", ENV, "--run", f"{place}/run", *options]
        return on_cores(cores, command)["steps_per_second"]


def print_model(turns: int) -> None:
    """Print the costs, the model's error and its predictions."""
    measured = [vars(measure_costs()) for _ in range(min(turns, 3))]
    costs = Costs(**{name: statistics.median_low(each[name] for each in measured) for name in measured[0]})
    print("\nus: " + ", ".join(f"{name} {1e6 * seconds:.2f}" for name, seconds in list(vars(costs).items())[:-1]))
    print(f"REFERENCE_OVERHEAD: {1e6 * time_overhead():.1f} us")
    print("\n| cores | measured steps/s | the model | its error |\n" + "| --- " * 4 + "|")
    for cores in (1, 2):
        speeds = [measure_speed(cores, seed) for seed in range(min(turns, 3))]
        _, predicted = predict(LONG, cores, costs)
        error = predicted / statistics.median(speeds) - 1
        print(f"| {cores} | {median_and_range(speeds, ',.0f')} | {predicted:,.0f} | {error:+.0%} |")
    print("\n| total_steps | cores | actors | shards | predicted steps/s | against two cores |\n" + "| --- " * 6 + "|")
    for steps in (Run.total_steps, LONG):
        _, on_two = predict(steps, 2, costs)
        for cores in (4, 8, 16, 64):
            run, speed = predict(steps, cores, costs)
            print(f"| {steps:,} | {cores} | {run.workers} | {run.split.shards} | {speed:,.0f} | {speed / on_two:.1f} |")


def main() -> None:
    """Measure and print."""
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("--parts", nargs="+", choices=["shards", "model"], default=["shards", "model"])
    parser.add_argument("--turns", type=int, default=5)
    arguments = parser.parse_args()
    print(about())
    if "shards" in arguments.parts:
        print_shards(arguments.turns)
    if "model" in arguments.parts:
        print_model(arguments.turns)


if __name__ == "__main__":
    main()
