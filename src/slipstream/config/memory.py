"""Fits a plan's workers and environments into the machine's memory."""

from __future__ import annotations

from collections.abc import Iterator
from dataclasses import replace

from slipstream.config.batch import BatchPlan
from slipstream.config.facts import Facts
from slipstream.config.run import Run

WORKER_MIB = 12  # of its own, in a worker of the smallest run (measured)
USABLE_FRACTION = 0.8  # of the free memory; the rest is for the learner, the parent, and environments that grow


class MemoryShortage(str):
    """The warning that a run's environments do not fit into the memory."""


def estimate_mib(run: Run, facts: Facts) -> float:
    """Estimate the memory of a run's workers with their environments."""
    workers = run.workers if isinstance(run.workers, int) else 1
    processes = workers if run.backend == "process" else 1
    return processes * (WORKER_MIB + facts.process_mib) + workers * run.copies * facts.copy_mib


def fit_into_memory(division: BatchPlan, cores: int, facts: Facts, free_mib: float) -> tuple[Run, list[str], list[str]]:
    """Divide the batch for the most cores whose environments fit. Returns the run, its notes, and its warnings."""
    usable = USABLE_FRACTION * free_mib
    run, notes = division.for_cores(cores)
    if run.cluster or estimate_mib(run, facts) <= usable:
        return run, notes, []
    size = f"an environment takes {facts.copy_mib:,.0f} MiB, and {free_mib:,.0f} MiB are free"
    for smaller, its_notes in _list_smaller_runs(division, cores, run.copies):
        if estimate_mib(smaller, facts) <= usable:
            return smaller, [*its_notes, f"no more environments are opened, as {size}"], []
    needed = f"{run.workers} x {run.copies} environments need about {estimate_mib(run, facts):,.0f} MiB"
    return run, notes, [MemoryShortage(f"{needed}: {size}; give fewer workers or copies")]


def _list_smaller_runs(division: BatchPlan, cores: int, copies: int) -> Iterator[tuple[Run, list[str]]]:
    """Give up copies before cores, as only the cores add speed."""
    while cores:
        most = copies
        while most:
            run, notes = replace(division, most_copies=min(most, division.most_copies or most)).for_cores(cores)
            if "copies" not in division.given and run.copies > most:  # a replay buffer has no batch to divide
                run = replace(run, copies=most)
            yield run, notes
            most //= 2
        cores = cores * 3 // 4
