"""PPO on the demanding tasks: from scratch, from the naive rule, and without each remedy of a long run.

    python -m benchmarks.learning.remedies [--parts scratch longer ablations ...] [--seeds 5] [--only NAME ...]

scratch    the tasks on which short runs fail; 0 is the naive rule, and 1 the classical method
longer     the same with three times the steps, which two cores make in under two minutes
ablations  the runs from scratch without one remedy, on the tasks that it was made for
rule       all ten tasks from the naive rule with no option, on at most three seeds
clones     from the naive rule without whitened inputs; and the clone of a table with one and with two row layers
others     easier tasks with the options of a long run and of a shorter one, on one seed: scores, or else returns

Each run has one core, and one runs on each core. Pinning needs Linux.
"""

from __future__ import annotations

import argparse
import multiprocessing
import os
import statistics
import tempfile
import time
from collections.abc import Iterable
from concurrent.futures import Future, ProcessPoolExecutor
from dataclasses import dataclass, replace
from functools import cache
from typing import Any

import slipstream as ss
from benchmarks.common.figures import about
from benchmarks.learning.controllers import KINDS
from benchmarks.learning.defaults.measure import by_policy, mean_return, score_policy
from benchmarks.learning.demanding import scoring
from benchmarks.learning.suite import scoring as suite
from slipstream.config.values import nest_options
from slipstream.planning.decisions import long_runs

Options = tuple[tuple[str, Any], ...]
TABLE: Options = (("net.torso", "table"),)
GROUPS: Options = (("algo.group_size", 4),)
SCRATCH: dict[str, tuple[int, Options]] = {
    "BallBeam": (1_500_000, ()),
    "Distillation": (1_000_000, GROUPS),
    "Reservoir": (1_000_000, GROUPS),
    "Expansion": (1_000_000, (("algo.gamma", 0.997),)),
    "Futures": (1_000_000, ()),
    "CrissCross": (1_000_000, GROUPS),
    "LostSales": (1_000_000, GROUPS),
}
ABLATIONS: dict[tuple[str, Any], tuple[str, ...]] = {
    ("normalize_horizon", 0): ("BallBeam", "Expansion"),
    ("algo.bound_penalty", 0): ("Futures", "Distillation"),
    ("algo.barrier", 0): ("Expansion",),
    ("algo.group_size", 1): ("CrissCross", "LostSales"),
}
OTHERS = ("Cruise", "Maintenance", "Reactor", "Courier")
OTHERS_OF_SUITE = ("pendulum", "acrobot", "lander-continuous")


@dataclass(frozen=True)
class Job:
    """One run on a demanding task."""

    task: str
    seed: int
    steps: int = long_runs.MIN_STEPS
    options: Options = ()
    from_rule: bool = False
    whitens: bool = True


@dataclass(frozen=True)
class Outcome:
    """The mean return of the delivered policy, the seconds of the whole call, and which policy was delivered."""

    mean: float
    seconds: float
    mark: str


def train_and_play(job: Job) -> Outcome:
    """Train, and play the task's scoring episodes."""
    task = scoring.TASKS[job.task]
    options = nest_options(dict(job.options))
    if job.from_rule:
        from slipstream.training.features.cloning import whitening

        whitening.MAX_FEATURES = 256 * job.whitens  # for the thread backend
        options["init"] = scoring.NaiveRule(job.task)
    with tempfile.TemporaryDirectory() as place:
        begun = time.perf_counter()
        run = ss.train(task, total_steps=job.steps, seed=job.seed, run=f"{place}/run", show="none", **options)
        seconds = time.perf_counter() - begun
        policy = ss.load(run, "clone" if job.steps < long_runs.MIN_STEPS else "")
    verdict = run.verdict
    mark = "c" * verdict.delivers_clone + "p" * bool(verdict.peak_steps) + "s" * (not policy.deterministic)
    return Outcome(mean_return(task, by_policy(policy), task.EPISODES), seconds, mark)


def train_other(name: str, steps: int) -> str:
    """Train on an easier task, and format its score or return."""
    with tempfile.TemporaryDirectory() as place:
        begun = time.perf_counter()
        env = KINDS.get(name) or suite.TASKS[name].make
        policy = ss.load(ss.train(env, total_steps=steps, run=f"{place}/run", show="none", verdict=False))
        seconds = time.perf_counter() - begun
    figure = score_policy(KINDS[name], policy) if name in KINDS else suite.measure_policy(name, policy)
    return f"{figure:.2f} in {seconds:.0f} s"


def take_core(cores: Any) -> None:
    """Pin a process of the pool to a core of its own."""
    os.sched_setaffinity(0, {cores.get()})


@cache
def get_pool() -> ProcessPoolExecutor:
    """Return the pool with one process for each core."""
    context = multiprocessing.get_context("spawn")
    cores = context.SimpleQueue()
    for core in os.sched_getaffinity(0):
        cores.put(core)
    return ProcessPoolExecutor(len(os.sched_getaffinity(0)), context, take_core, (cores,))


@cache
def start_job(job: Job) -> Future[Outcome]:
    """Start a run, unless another table has done so."""
    return get_pool().submit(train_and_play, job)


@cache
def start_rules(task: str) -> Future[tuple[float, float]]:
    """Start measuring the returns that score 0 and 1."""
    return get_pool().submit(scoring.measure_rules, task)


def print_table(title: str, rows: Iterable[tuple[str, list[Job]]], only: list[str]) -> None:
    """Print each seed's score, the median and the seconds of each row."""
    rows = [(label, jobs) for label, jobs in rows if not only or jobs[0].task in only]
    for _, jobs in rows:
        start_rules(jobs[0].task)
        for job in jobs:
            start_job(job)
    print(f"\n| task | {title} | score | median | seconds |\n" + "| --- " * 5 + "|")
    for label, jobs in rows:
        naive, reference = start_rules(jobs[0].task).result()
        outcomes = [start_job(job).result() for job in jobs]
        scores = [(outcome.mean - naive) / (reference - naive) for outcome in outcomes]
        each = " · ".join(f"{score:.2f}{outcome.mark}" for score, outcome in zip(scores, outcomes, strict=True))
        seconds = statistics.median(outcome.seconds for outcome in outcomes)
        print(f"| {jobs[0].task} | {label} | {each} | {statistics.median(scores):.2f} | {seconds:.0f} |", flush=True)


def list_scratch_jobs(task: str, seeds: range, *changes: tuple[str, Any]) -> list[Job]:
    """List the runs of a task from scratch."""
    steps, options = SCRATCH[task]
    if task != "Expansion":  # only there can the verdict deliver another policy, which samples its actions
        options = (*options, ("verdict", False))
    return [Job(task, seed, steps, (*options, *changes)) for seed in seeds]


def describe_options(options: Options) -> str:
    """Format options as the tables show them."""
    return ", ".join(f"`{name} {value}`" for name, value in options)


def list_clone_rows(seeds: range) -> list[tuple[str, list[Job]]]:
    """List the runs from the naive rule without a remedy of cloning."""
    threads: Options = (("backend", "thread"),)
    of_crowd = (*TABLE, ("verdict", False), ("cloning_steps", 15_000))
    sides: list[tuple[str, str, int, Options, bool]] = [
        ("BallBeam", "not whitened", long_runs.MIN_STEPS, threads, False),
        ("Crowd", "the clone, two row layers", 15_100, of_crowd, True),
        ("Crowd", "the clone, one row layer", 15_100, (*of_crowd, ("net.row_hidden", (32,))), True),
    ]
    return [
        (label, [Job(task, seed, steps, options, True, whitens) for seed in seeds[:3]])
        for task, label, steps, options, whitens in sides
    ]


def print_others() -> None:
    """Print both sides of the least budget of a long run."""
    budgets = long_runs.MIN_STEPS, long_runs.MIN_STEPS - 1
    names = OTHERS + OTHERS_OF_SUITE
    started = {name: [get_pool().submit(train_other, name, steps) for steps in budgets] for name in names}
    print(f"\n| task | {budgets[0]:,} steps | {budgets[1]:,} steps |\n" + "| --- " * 3 + "|")
    for name, sides in started.items():
        print(f"| {name} | {' | '.join(side.result() for side in sides)} |", flush=True)


def main() -> None:
    """Measure and print."""
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parts = ["scratch", "longer", "ablations", "rule", "clones", "others"]
    parser.add_argument("--parts", nargs="+", choices=parts, default=parts)
    parser.add_argument("--seeds", type=int, default=5)
    parser.add_argument("--first-seed", type=int, default=0, help="skip the seeds below it, to complete a table")
    parser.add_argument("--only", nargs="+", choices=list(scoring.DEVELOPMENT), default=[])
    arguments = parser.parse_args()
    seeds = range(arguments.first_seed, arguments.seeds)
    print(about())
    print("c: the clone was delivered; p: the peak of training; s: the policy samples its actions")
    if "scratch" in arguments.parts:
        rows = [
            (f"{steps:,} {describe_options(options)}", list_scratch_jobs(task, seeds))
            for task, (steps, options) in SCRATCH.items()
        ]
        print_table("steps and options", rows, arguments.only)
    if "longer" in arguments.parts:
        rows = [
            (f"{3 * steps:,}", [replace(job, steps=3 * steps) for job in list_scratch_jobs(task, seeds)])
            for task, (steps, _) in SCRATCH.items()
        ]
        print_table("steps", rows, arguments.only)
    if "ablations" in arguments.parts:
        rows = [
            (describe_options((change,)), list_scratch_jobs(task, seeds, change))
            for change, tasks in ABLATIONS.items()
            for task in tasks
        ]
        print_table("change", rows, arguments.only)
    if "rule" in arguments.parts:
        rows = [("naive rule", [Job(task, seed, from_rule=True) for seed in seeds[:3]]) for task in scoring.DEVELOPMENT]
        print_table("start", rows, arguments.only)
    if "clones" in arguments.parts:
        print_table("clone", list_clone_rows(seeds), arguments.only)
    if "others" in arguments.parts:
        print_others()


if __name__ == "__main__":
    main()
