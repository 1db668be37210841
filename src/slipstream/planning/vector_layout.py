"""The actors, the epochs and the learner's cores for a simulator that steps a large batch in one call.

Each actor has a whole batch. The learner is given as many epochs as it can make while the actors collect the next one.
"""

from __future__ import annotations

import math
from dataclasses import replace

from slipstream.config.run import Run
from slipstream.planning.throughput import FORWARD_FRACTION, MAX_SHARDS, MIN_SHARD_ROWS, Costs

EPOCHS = (1, 2, 4, 8)  # few, so that a slightly slower step gives the same plan
USUAL_EPOCHS = 4  # a further actor is worth more than further epochs
MAX_ACTORS = 8  # with more, a batch would be too large for its updates


def lay_out_vector(
    run: Run, given: frozenset[str], costs: Costs, cores: int, is_exclusive: bool
) -> tuple[Run, list[str]]:
    """Fit the options that are not `given` to the costs. A simulator that `is_exclusive` has one process."""
    step = costs.step + FORWARD_FRACTION / 2 * costs.gradient
    epochs = run.algo.epochs if "algo.epochs" in given else USUAL_EPOCHS
    learning = costs.sample + costs.gradient * (epochs + FORWARD_FRACTION)
    actors = min(MAX_ACTORS, max(1, round(cores * step / (step + learning))))
    if cores > 2 or is_exclusive:  # on two cores, a learner that needs little shares those of the actors
        actors = 1 if is_exclusive else min(actors, cores - 1)
    if "workers" in given:
        actors = run.worker_count
    minibatches = run.algo.minibatches * (1 if "algo.minibatches" in given else actors)
    shards = run.split.shards
    if "split.shards" not in given:
        rows = actors * run.copies * run.algo.rollout_steps // minibatches
        needed = math.ceil(actors * learning / step)
        shards = max(1, min(needed, (cores - actors) // costs.threads_per_core, rows // MIN_SHARD_ROWS, MAX_SHARDS))
    if "algo.epochs" not in given:
        acting_cores = min(actors, max(1, cores - shards))
        affordable = shards * (step / acting_cores - costs.sample) / costs.gradient - FORWARD_FRACTION
        epochs = max([EPOCHS[0], *(each for each in EPOCHS if each <= affordable)])
    run = replace(
        run,
        workers=actors,
        algo=replace(run.algo, epochs=epochs, minibatches=minibatches),
        split=replace(run.split, shards=shards),
    )
    cores_text = f" on {shards} cores" if shards > 1 else ""
    line = (
        f"algo.epochs {epochs}{cores_text}, as a step takes {1e6 * costs.step:.2g} us and a sample's gradient "
        f"{1e6 * costs.gradient:.2g} us"
    )
    return run, [line]
