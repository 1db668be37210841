"""A model of the speed of actors and a learner in rounds, by which a plan divides a large machine among them.

The actors collect a batch while the learner learns from the last, so the slower side sets the speed.
`benchmarks/scaling/learner.py` measures the costs and the error of the model.
"""

from __future__ import annotations

from dataclasses import dataclass, replace

from slipstream.config.run import Run

MIN_CORES = 5  # on fewer, the learner shares the actors' cores
MIN_SHARD_ROWS = 30
MAX_SHARDS = 16
TOLERANCE = 0.05  # of the best speed, within which fewer cores are preferred
FORWARD_FRACTION = 1 / 3  # of a gradient
REFERENCE_OVERHEAD = 8.9e-6  # the seconds of `time_overhead` on the AMD EPYC that has the default costs
OVERHEADS = ("call", "rollout", "update", "shard", "sample", "part", "thread")


@dataclass(frozen=True)
class Costs:
    """Seconds of one core. A plan measures the first two; `scale_overheads` fits the others to its machine.

    Attributes:
        step: of one environment among many.
        gradient: of one sample.
        call: an actor's step of all its environments, beyond their own cost.
        rollout: an actor's work before and after a rollout.
        update: the learner's work between two gradients.
        shard: what each shard adds to an update.
        sample: the learner's serial work for each sample of a batch.
        part: the same for each rollout of a batch.
        thread: the same for each shard.
        threads_per_core: of the machine. A shard keeps a core's vector units busy, so it takes all its threads.
    """

    step: float
    gradient: float
    call: float = 15e-6
    rollout: float = 460e-6
    update: float = 53e-6
    shard: float = 11e-6  # below the noise of its measurement, so a slower CPU's cost is scaled as `thread`
    sample: float = 1.4e-6
    part: float = 54e-6
    thread: float = 1.0e-3
    threads_per_core: int = 1


def scale_overheads(costs: Costs, overhead: float) -> Costs:
    """Scale the costs beside the arithmetic by a machine's `time_overhead`. Measuring each would take seconds."""
    return replace(costs, **{name: vars(costs)[name] * overhead / REFERENCE_OVERHEAD for name in OVERHEADS})


def predict_actor_seconds(run: Run, costs: Costs) -> float:
    """Predict the time of one rollout."""
    row = costs.step + FORWARD_FRACTION / 2 * costs.gradient  # the critic does not act
    return float(costs.rollout + run.algo.rollout_steps * (costs.call + run.copies * row))


def predict_learner_seconds(run: Run, costs: Costs) -> float:
    """Predict the time of one batch."""
    shards = run.split.shards
    samples = count_batch_samples(run)
    parallel = samples * costs.gradient * (run.algo.epochs + FORWARD_FRACTION) / shards
    serial = samples * costs.sample + run.worker_count * costs.part + run.updates_per_batch * costs.update
    if shards > 1:
        serial += shards * (costs.thread + run.updates_per_batch * costs.shard)
    return float(parallel + serial)


def predict_speed(run: Run, costs: Costs, cores: int) -> float:
    """Predict the steps per second."""
    actor = predict_actor_seconds(run, costs)
    learner = predict_learner_seconds(run, costs)
    work = run.worker_count * actor + run.split.shards * learner
    seconds = max(actor, learner)
    if run.worker_count + run.split.shards > cores:
        seconds = max(seconds, work / cores)
    return count_batch_samples(run) / seconds


def count_batch_samples(run: Run) -> int:
    """Count the samples of one round."""
    return int(run.worker_count * run.copies * run.algo.rollout_steps)


def choose_layout(runs: list[Run], costs: Costs, cores: int) -> Run:
    """Choose the run with the fewest processes and threads among those that are about the fastest."""
    speeds = [predict_speed(run, costs, cores) for run in runs]
    fast = [(run, speed) for run, speed in zip(runs, speeds, strict=True) if speed >= (1 - TOLERANCE) * max(speeds)]
    return min(fast, key=lambda pair: (pair[0].worker_count + pair[0].split.shards, -pair[1]))[0]
