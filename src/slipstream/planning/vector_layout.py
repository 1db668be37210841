"""The actors, the epochs and the learner's cores for a simulator that steps a large batch in one call.

Each actor has a whole batch. The learner gets as many epochs as it can make while the actors collect the next one.
"""

from __future__ import annotations

from dataclasses import replace

from slipstream.config.run import Run
from slipstream.planning.throughput import (
    MAX_SHARDS,
    MIN_SHARD_ROWS,
    Costs,
    count_batch_samples,
    predict_actor_seconds,
    predict_learner_seconds,
    predict_speed,
)

EPOCHS = (1, 2, 4, 8)  # few, so that a slightly slower step gives the same plan
USUAL_EPOCHS = 4  # a further actor is worth more than further epochs
MIN_SAMPLES = 2_000_000  # that the learner takes in a run, over all epochs
MAX_ACTORS = 8  # with more, a batch would be too large for its updates
TOLERANCE = 0.2  # of the best speed, within which fewer actors are preferred, as each compiles its simulator


def _keeps_up(run: Run, costs: Costs, cores: int) -> bool:
    """Where cores are few, the actors share those that the learner leaves."""
    acting_cores = min(run.worker_count, max(1, cores - run.split.shards))
    return predict_learner_seconds(run, costs) <= predict_actor_seconds(run, costs) * run.worker_count / acting_cores


def _list_epochs(run: Run) -> list[int]:
    """A short run is short of steps, and not of time."""
    return [epochs for epochs in EPOCHS if epochs * run.total_steps >= MIN_SAMPLES] or [EPOCHS[-1]]


def _set_actors(run: Run, given: frozenset[str], actors: int) -> Run:
    minibatches = run.algo.minibatches * (1 if "algo.minibatches" in given else actors)
    return replace(run, workers=actors, algo=replace(run.algo, minibatches=minibatches))


def _add_shards(run: Run, given: frozenset[str], costs: Costs, cores: int) -> Run:
    """Give the learner the fewest cores with which it keeps up, or else those with which it is fastest."""
    if "split.shards" in given:
        return run
    rows = count_batch_samples(run) // run.algo.minibatches
    most = max(1, min((cores - run.worker_count) // costs.threads_per_core, rows // MIN_SHARD_ROWS, MAX_SHARDS))
    runs = [replace(run, split=replace(run.split, shards=shards)) for shards in range(1, most + 1)]
    fastest = min(runs, key=lambda each: predict_learner_seconds(each, costs))
    return next((each for each in runs if _keeps_up(each, costs, cores)), fastest)


def lay_out_vector(
    run: Run, given: frozenset[str], costs: Costs, cores: int, is_exclusive: bool
) -> tuple[Run, list[str]]:
    """Fit the options that are not `given` to the costs. A simulator that `is_exclusive` has one process."""
    if "algo.epochs" not in given:
        run = replace(run, algo=replace(run.algo, epochs=USUAL_EPOCHS))
    counts = range(1, 1 + (1 if is_exclusive else min(cores, MAX_ACTORS)))
    layouts = [
        _add_shards(_set_actors(run, given, actors), given, costs, cores)
        for actors in ([run.worker_count] if "workers" in given else counts)
    ]
    layouts = [each for each in layouts if _keeps_up(each, costs, cores)] or layouts[:1]
    best = max(predict_speed(each, costs, cores) for each in layouts)
    run = next(each for each in layouts if predict_speed(each, costs, cores) >= (1 - TOLERANCE) * best)
    if "algo.epochs" not in given:
        runs = [replace(run, algo=replace(run.algo, epochs=epochs)) for epochs in _list_epochs(run)]
        run = next((each for each in reversed(runs) if _keeps_up(each, costs, cores)), runs[0])
    shards = f" on {run.split.shards} cores" if run.split.shards > 1 else ""
    times = f"a step takes {1e6 * costs.step:.2g} us and a sample's gradient {1e6 * costs.gradient:.2g} us"
    return run, [f"algo.epochs {run.algo.epochs}{shards}, as {times}"]
