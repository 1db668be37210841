"""Short trainings that measure speed: for `--workers auto` and `slipstream tune-workers`."""

from __future__ import annotations

import dataclasses
import tempfile
from collections.abc import Callable
from dataclasses import dataclass
from pathlib import Path

from slipstream.config.machine import count_usable_cores
from slipstream.config.run import Run
from slipstream.config.values import Json
from slipstream.training.session.result import Result
from slipstream.watch.reader import read_metrics

NEAR_BEST_FRACTION = 0.95  # as good as the best: of two such, the smaller is recommended
DURATION_FACTORS = (1, 3, 9)  # of a trial that shows nothing
AUTO_SECONDS = 6.0  # of all trials of `--workers auto`
WARM_UP = 0.4  # seconds of a trial before its first metrics that count
METRICS_SECONDS = 0.2  # seconds between the metrics of a trial
Train = Callable[[Run, Path], Result]


@dataclass(frozen=True)
class SpeedMeasurement:
    """The measurements of a short training, from the start of its last worker until it was stopped."""

    workers: int
    copies: int
    steps_per_second: float
    updates_per_second: float
    wait_share: float
    """Fraction of the workers' time spent waiting: for the lock, for the others (`sync`) or for the server."""
    staleness: float
    """Mean over the updates."""
    critical_batch: float
    """Samples of the batch at which a sample is worth half of one in a tiny batch."""
    shares: dict[str, float] = dataclasses.field(default_factory=dict)
    """Every `*_share` of metrics.jsonl and the cores kept busy, mean over the time."""
    bytes_per_second: float = 0.0
    """Of rollouts or gradients, from the workers."""
    parameters: int = 0
    """Of the network."""
    policy_lag: float = 0.0
    """Mean over the rollouts or samples that a learner has taken."""

    @property
    def samples(self) -> float:
        """Environment steps an update is made of."""
        return self.steps_per_second / self.updates_per_second if self.updates_per_second else 0.0

    @property
    def progress(self) -> float:
        """The proxy for time to target: steps/s, each worth 1 / (1 + batch / critical batch).

        This is the large-batch model of McCandlish et al. 2018 (arXiv 1812.06162), with concurrent gradients counted as
        one batch: samples x (1 + staleness). So `lock` scores no higher than `sync` at equal steps/s, which is
        conservative for asynchronous rules.
        """
        return self.steps_per_second / (1 + self.samples * (1 + self.staleness) / self.critical_batch)

    def to_dict(self) -> Json:
        """Plain values, the derived ones included."""
        return {**dataclasses.asdict(self), "samples_per_update": self.samples, "progress_per_second": self.progress}


def read_trial(lines: list[Json], workers: int, copies: int, critical_batch: float) -> SpeedMeasurement | None:
    """Read a trial from the lines of its metrics.jsonl; return None if its workers ran too briefly.

    What counts is from the first line after every worker had begun to the line before the last, which is written when
    the workers have been stopped.
    """
    begun: list[int] = []
    for w in range(workers):
        begun += [i for i, x in enumerate(lines) if x["worker_steps_per_second"][w] > 0][:1]
    begun += [i for i, x in enumerate(lines) if x["wall"] >= WARM_UP][:1]
    first = max(begun, default=0)
    if len(begun) <= workers or first > len(lines) - 4:
        return None
    used = list(zip(lines[first:-1], lines[first + 1 : -1], strict=False))
    start, end = lines[first], lines[-2]
    seconds, updates = end["wall"] - start["wall"], end["updates"] - start["updates"]
    spans = [(b, b["wall"] - a["wall"], b["updates"] - a["updates"]) for a, b in used]
    names = {k for x, _, _ in spans for k in x if k.endswith("_share") and k != "clipped_share"} | {"cores_busy"}
    shares = {k: sum(x.get(k, 0.0) * s for x, s, _ in spans) / seconds for k in sorted(names)}
    sent = "bytes_trajectories" if end.get("bytes_trajectories") else "bytes_up"
    stale = sum(x["staleness_mean"] * u for x, _, u in spans) / max(1, updates)
    lags = [x["policy_lag_mean"] for x, _, _ in spans if x.get("policy_lag_mean")]
    return SpeedMeasurement(
        workers=workers,
        copies=copies,
        steps_per_second=(end["steps"] - start["steps"]) / seconds,
        updates_per_second=updates / seconds,
        wait_share=shares["wait_share"],
        staleness=stale,
        critical_batch=critical_batch,
        shares=shares,
        bytes_per_second=(end.get(sent, 0) - start.get(sent, 0)) / seconds,
        policy_lag=sum(lags) / max(1, len(lags)),
    )


def make_disposable(run: Run) -> Run:
    """Return the options of a run that only measures its speed: it has no target, no evaluations and no outputs."""
    watch = dataclasses.replace(run.watch, tensorboard=False, wandb="", mlflow="", video_every=0, checkpoint_every=0.0)
    run = dataclasses.replace(run, record=False, target_return=None, watch=watch)
    return dataclasses.replace(run, evaluate_every=0, evaluate_target=None, evaluate_patience=0, evaluate_env_kwargs={})


def measure_trial(train: Train, run: Run, seconds: float, critical_batch: float) -> SpeedMeasurement | None:
    """Train for some seconds in a temporary directory; return None if the environment is too slow to show anything."""
    run = make_disposable(run)
    watch = dataclasses.replace(run.watch, every=min(METRICS_SECONDS, seconds / 5))
    for factor in DURATION_FACTORS:
        limits = dataclasses.replace(run.limits, max_seconds=factor * seconds + WARM_UP)
        options = dataclasses.replace(run, total_steps=10**15, limits=limits, watch=watch)
        with tempfile.TemporaryDirectory(prefix="slipstream-tune-") as place:
            result = train(options, directory := Path(place) / "run")
            lines = read_metrics(directory)
        measured = read_trial(lines, run.worker_count, run.copies, critical_batch)
        if measured is not None and measured.updates_per_second:
            return dataclasses.replace(measured, parameters=result.summary["parameters"])
    return None


def list_worker_counts(most: int = 0, cores: int | None = None) -> list[int]:
    """List the numbers of workers to try, up to `most`, or with 0 up to 1.5 times the cores."""
    cores = cores or count_usable_cores()
    most = most or cores + max(1, cores // 2)
    return sorted(n for n in {1, cores - 1, cores, most, *(2**i for i in range(10))} if 1 <= n <= most)


def estimate_critical_batch(run: Run) -> float:
    """Estimate the critical batch as the samples in flight under the run's options, with one worker per core."""
    return float(count_usable_cores() * run.copies * getattr(run.algo, "rollout_steps", 1))


def recommend(trials: list[SpeedMeasurement]) -> SpeedMeasurement:
    """Choose the trial with the most progress. Near ties go to fewer workers, then to fewer copies."""
    best = max(t.progress for t in trials)
    return min((t for t in trials if t.progress >= NEAR_BEST_FRACTION * best), key=lambda t: (t.workers, t.copies))


def choose_workers(train: Train, with_workers: Callable[[int], Run]) -> int:
    """Return the recommended number of workers up to the cores; all cores if the environment is too slow to measure."""
    counts, critical_batch, trials = (
        list_worker_counts(count_usable_cores()),
        estimate_critical_batch(with_workers(1)),
        [],
    )
    for workers in counts:
        trial = measure_trial(train, with_workers(workers), max(1.0, AUTO_SECONDS / len(counts)), critical_batch)
        if trial is None:
            return counts[-1]
        trials.append(trial)
    return recommend(trials).workers
