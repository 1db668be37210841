"""Measurement of the best number of workers and of parallel environments in each.

`--workers auto` makes the same trials for the number of workers alone.
Trials are real trainings of a few seconds. No trial is trained to a target, so what is compared is a proxy,
`Trial.progress`.
"""

from __future__ import annotations

import dataclasses
import itertools
from collections.abc import Callable, Iterable
from dataclasses import dataclass
from statistics import median
from typing import Any

from slipstream.commands.arguments import EnvName
from slipstream.commands.parsing import parse_known_options
from slipstream.config.machine import count_usable_cores
from slipstream.config.run import Run
from slipstream.config.values import Json
from slipstream.errors import ConfigError, Interrupted
from slipstream.training.assembly.user_objects import collect_user_objects
from slipstream.training.session.worker_trials import (
    DURATION_FACTORS,
    Trial,
    estimate_critical_batch,
    list_worker_counts,
    measure_trial,
    recommend,
)
from slipstream.training.trials import trial as trials

COPIES = (1, 2, 4, 8, 16, 32)
PROXY = "steps_per_second / (1 + samples_per_update * (1 + staleness) / critical_batch)"
BAR_WIDTH = 40  # characters of the longest bar


def run_trial(train: Callable[..., Any], run: Run, seconds: float, critical_batch: float, env: object = None) -> Trial:
    """Train with the options of `run` for some seconds in a directory that is removed.

    Args:
        train: the `train_one` of a runner of trials.
        run: what to train; its limits and what it writes are replaced.
        seconds: of training, after the start of the workers.
        critical_batch: see `Trial`.
        env: a callable that makes the environment, where it has no name.

    Raises:
        ConfigError: the environment is so slow that a trial shows nothing.
    """
    objects = collect_user_objects(env or run.env, None)
    if measured := measure_trial(
        lambda options, place: train(trials.Trial("trial", options, place, objects)), run, seconds, critical_batch
    ):
        return measured
    raise ConfigError(
        f"seconds: {seconds} is too short, even {DURATION_FACTORS[-1]}-fold: {run.worker_count} workers with "
        f"{run.copies} copies made no update that could be measured"
    )


# -- the full form ---------------------------------------------------------------------------------


def compute_median_trial(trials: list[Trial]) -> Trial:
    """The median of repeats of one setting, number by number."""
    first = trials[0]
    numbers = ("steps_per_second", "updates_per_second", "wait_share", "staleness", "bytes_per_second")
    medians: Json = {n: median(getattr(t, n) for t in trials) for n in numbers}
    medians["shares"] = {k: median(t.shares.get(k, 0.0) for t in trials) for k in first.shares}
    return dataclasses.replace(first, **medians)


def tune(
    train: Callable[..., Any],
    run: Run,
    *,
    workers: Iterable[int],
    copies: Iterable[int] = COPIES,
    seconds: float = 2.0,
    repeats: int = 1,
    critical_batch: float | None = None,
    said: Callable[[Trial], None] = lambda _: None,
    env: object = None,
) -> list[Trial]:
    """Try every combination of workers and parallel environments; `said` receives each result.

    Raises:
        ConfigError: the options are invalid.
        Interrupted: Ctrl-C or SIGTERM; nothing is left.
    """
    workers, copies = sorted(set(workers)), sorted(set(copies))
    least = {"workers": min(workers, default=0), "copies": min(copies, default=0), "repeats": repeats}
    for name, value in least.items():
        if value < 1:
            raise ConfigError(f"{name}: {value} is too small; the minimum is 1")
    if not seconds > 0:
        raise ConfigError(f"seconds: {seconds} is not positive")
    critical = critical_batch if critical_batch is not None else estimate_critical_batch(run)
    if not critical > 0:
        raise ConfigError(f"critical_batch: {critical} is not positive")
    tried = []
    try:
        for n, c in itertools.product(workers, copies):
            times = []
            for _ in range(repeats):
                options = dataclasses.replace(run, workers=n, copies=c)
                times.append(run_trial(train, options, seconds, critical, env))
            tried.append(compute_median_trial(times))
            said(tried[-1])
    except Interrupted as e:
        raise Interrupted.by(e, "; nothing is recommended") from None
    return tried


# -- the command -----------------------------------------------------------------------------------


@dataclass(frozen=True)
class Options:
    """Time short trainings with several numbers of workers and parallel environments, and recommend one. Also takes
    every option of `slipstream train`, such as --update sync or --algo.rollout-steps 32."""

    env: EnvName
    """Gymnasium id, or `module:Id`."""
    max_workers: int = 0
    """Most workers to try; 0: half more than the usable cores."""
    copies: tuple[int, ...] = COPIES
    """Numbers of parallel environments per worker to try."""
    seconds: float = 2.0
    """Seconds of training in each trial."""
    repeats: int = 1
    """Trials of each setting; the table has their medians."""
    critical_batch: float | None = None
    """The critical batch size, at which a sample is worth half; default: cores x environments x rollout steps."""
    json: bool = False
    """Print one JSON object."""


def parse(arguments: list[str]) -> tuple[Options, list[str]]:
    """The options of `slipstream tune-workers`, and those of `slipstream train` among them.

    Raises:
        ConfigError: options that have no meaning here.
    """
    if not arguments or (arguments[0].startswith("-") and not {"-h", "--help"} & set(arguments)):
        raise ConfigError("tune-workers: which environment, first? For example: slipstream tune-workers CartPole-v1")
    for a in arguments:
        if a.partition("=")[0] in ("--workers", "--run", "--show", "--record", "--no-record"):
            raise ConfigError(f"{a}: not an option of tune-workers, whose trials leave nothing (see --max-workers)")
    options, rest = parse_known_options(Options, arguments, "slipstream tune-workers")
    return options, [options.env, *rest]


def run_command(options: Options, train: Callable[..., Any], run: Run, tell: Callable[[str], None]) -> Json:
    """Tune and print each line; returns the object for --json."""
    cores = count_usable_cores()
    if run.cluster:
        from slipstream.training.cluster.connection import connect, count_required_gpus

        cores = connect(run.cluster, count_required_gpus(run))
    counts = list_worker_counts(options.max_workers, cores)
    settings = len(counts) * len(set(options.copies)) * options.repeats
    steps = getattr(run.algo, "rollout_steps", None)
    rollouts = f"rollouts of {steps} steps, " if steps else ""
    tell(f"{run.env}: {run.algorithm}, {run.update}, {rollouts}{cores} cores; {settings} trials of {options.seconds} s")
    tell(HEAD)
    trials = tune(
        train,
        run,
        workers=counts,
        copies=options.copies,
        seconds=options.seconds,
        repeats=options.repeats,
        critical_batch=options.critical_batch,
        said=lambda t: tell(format_row(t)),
    )
    for line in ("", *draw_curve(trials), *explain(trials, run.update)):
        tell(line)
    best = recommend(trials)
    more: Json = {}
    if run.cluster and run.update_rule.replicated:
        tell(f"\nno prediction for larger clusters: under {run.update} the traffic depends on which workers average")
    elif run.cluster:
        from slipstream.commands.tune import cluster_scaling

        more = {"cluster": cluster_scaling.predict_scaling(run, trials, cluster_scaling.measure_link(), tell)}
    return more | {
        "env": run.env,
        "algorithm": run.algorithm,
        "update": run.update,
        "cores": cores,
        "seconds": options.seconds,
        "repeats": options.repeats,
        "critical_batch": best.critical_batch,
        "proxy": PROXY,
        "trials": [t.to_dict() for t in trials],
        "recommended": {"workers": best.workers, "copies": best.copies},
        "options": f"--workers {best.workers} --copies {best.copies}",
    }


# -- what is shown ---------------------------------------------------------------------------------

HEAD = f"{'workers':>7} {'copies':>6} {'steps/s':>10} {'updates/s':>9} {'samples/update':>14} {'waiting':>8} "
HEAD += f"{'staleness':>9} {'progress/s':>10}"


def format_row(t: Trial) -> str:
    """Format one row of the table under `HEAD`."""
    return (
        f"{t.workers:>7} {t.copies:>6} {t.steps_per_second:>10,.0f} {t.updates_per_second:>9,.1f} {t.samples:>14,.0f} "
        f"{100 * t.wait_share:>6.1f} % {t.staleness:>9.2f} {t.progress:>10,.0f}"
    )


def draw_curve(trials: list[Trial]) -> list[str]:
    """A bar of progress a line, and within it the part of `.` that a perfect batch would add in steps/s."""
    most = max(t.steps_per_second for t in trials)
    lines = []
    for t in trials:
        full, part = (round(BAR_WIDTH * x / most) for x in (t.steps_per_second, t.progress))
        lines.append(f"{t.workers:>4} x {t.copies:<4} {'#' * part}{'.' * (full - part)}")
    return lines


def explain(trials: list[Trial], update: str) -> list[str]:
    """Explain which setting is recommended, and why."""
    best, critical = recommend(trials), trials[0].critical_batch
    fastest = max(trials, key=lambda t: t.steps_per_second)
    waiting = {"sync": "for the other workers", "server": "for the server"}.get(update, "for the lock")
    return [
        f"# progress/s  . the rest of steps/s (longest: {fastest.steps_per_second:,.0f} steps/s)",
        "",
        "progress/s stands in for the time to a target, which no trial was trained to: steps/s / (1 + batch / critical",
        "batch). batch: samples/update x (1 + staleness), computed without seeing each other's updates. Critical",
        f"batch: {critical:,.0f} samples (--critical-batch; default: cores x copies x steps of the run as configured).",
        f"waiting: share of the workers' time {waiting}.",
        f"most steps/s: --workers {fastest.workers} --copies {fastest.copies}",
        f"recommended: --workers {best.workers} --copies {best.copies}",
    ]
