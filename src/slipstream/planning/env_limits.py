"""Fits a plan's environments into the machine's memory, into `max_envs`, and into the time that opening them takes."""

from __future__ import annotations

from collections.abc import Iterator
from dataclasses import replace

from slipstream.config.env_indices import count_open_envs
from slipstream.config.facts import Facts
from slipstream.config.run import MAX_LEARNERS, Run
from slipstream.config.step_cost import CostClass
from slipstream.planning.allotment import Span, allot_span
from slipstream.planning.batch import BatchPlan
from slipstream.planning.learner_kind import find_learner
from slipstream.planning.time_limits import get_time_limit

WORKER_MIB = 12  # of its own, in a worker of the smallest run (measured)
RACE_OPENINGS = 8  # by the time slices and the validations of a trial
USABLE_FRACTION = 0.8  # of the free memory; the rest is for the learner, the parent, and environments that grow


class MemoryShortage(str):
    """The warning that a run's environments do not fit into the memory."""

    REMEDY = "give fewer workers or copies"
    problem = ""

    @classmethod
    def from_problem(cls, problem: str) -> MemoryShortage:
        """Word it with its remedy."""
        warning = cls(f"{problem}; {cls.REMEDY}")
        warning.problem = problem
        return warning


def estimate_mib(run: Run, facts: Facts) -> float:
    """Estimate the memory of a run's workers with their environments."""
    workers = run.workers if isinstance(run.workers, int) else 1
    processes = workers if run.backend == "process" else 1
    return processes * (WORKER_MIB + facts.process_mib) + workers * run.copies * facts.copy_mib


def fit_environments(
    division: BatchPlan, cores: int, facts: Facts | None, free_mib: float
) -> tuple[Run, list[str], list[str]]:
    """Divide the batch for the most cores whose environments fit. Returns the run, its notes, and its warnings."""
    if facts is not None and not facts.goals:
        division = _drop_hindsight(division)
    run, notes = division.for_cores(cores)
    why = _explain_excess(run, division, facts, free_mib)
    if not why:
        return run, notes, []
    for smaller, its_notes in _list_smaller_runs(division, cores, run):
        if not _explain_excess(smaller, division, facts, free_mib):
            return smaller, [*its_notes, f"no more environments are opened, as {why}"], []
    if (without := _drop_hindsight(division)) is not division:
        run, notes, warnings = fit_environments(without, cores, facts, free_mib)
        return (
            run,
            [*notes, f"HER is off, as its learner opens an environment and max_envs is {run.max_envs}"],
            warnings,
        )
    if facts is None or not (size := _explain_shortage(run, facts, free_mib)):
        return run, notes, []  # `check_run` refuses more than `max_envs`
    needed = f"{run.workers} x {run.copies} environments need about {estimate_mib(run, facts):,.0f} MiB"
    return run, notes, [MemoryShortage.from_problem(f"{needed}: {size}")]


def _drop_hindsight(division: BatchPlan) -> BatchPlan:
    """With `replay.hindsight: auto`, `max_envs` counts an environment for each learner, whether or not it opens one."""
    run = division.run
    if not run.max_envs or run.replay.hindsight != "auto" or "replay.hindsight" in division.given:
        return division
    return replace(division, run=replace(run, replay=replace(run.replay, hindsight="none")))


def _explain_shortage(run: Run, facts: Facts | None, free_mib: float) -> str:
    if facts is None or run.cluster or estimate_mib(run, facts) <= USABLE_FRACTION * free_mib:
        return ""
    return f"an environment takes {facts.copy_mib:,.0f} MiB, and {free_mib:,.0f} MiB are free"


def _explain_excess(run: Run, division: BatchPlan, facts: Facts | None, free_mib: float) -> str:
    """Say why a run has too many environments; empty if it has not."""
    if run.max_envs and run.workers != "auto" and count_open_envs(run.with_learners(MAX_LEARNERS)) > run.max_envs:
        return f"max_envs is {run.max_envs}"
    if facts is not None and "copies" not in division.given and run.copies > 1:
        limit = get_time_limit(run)
        openings = RACE_OPENINGS if run.time_budget and not run.keep_open else 1
        if openings * run.copies * facts.copy_seconds > allot_span(Span.OPENING, limit):
            return f"each takes {facts.copy_seconds:.2g} s to open"
        wave = run.copies * facts.episode_seconds
        if facts.cost_class > CostClass.NEGLIGIBLE and not facts.waits and wave > allot_span(Span.WAVE, limit):
            return f"an episode in each takes {facts.episode_seconds:.2g} s"
        if facts.takes_index and run.copies > Run.copies and not find_learner(run.algorithm).has_rollouts:
            return "an env_index may name one of a few simulators"
    return _explain_shortage(run, facts, free_mib)


def _list_smaller_runs(division: BatchPlan, cores: int, first: Run) -> Iterator[tuple[Run, list[str]]]:
    """Give up copies before cores, as only the cores add speed, and a second learner last."""
    yield from _list_smaller_layouts(division, cores, first)
    if first.max_envs and first.has_replay and not first.replay.learners:
        yield from _list_smaller_layouts(replace(division, run=division.run.with_learners(1)), cores, first)


def _list_smaller_layouts(division: BatchPlan, cores: int, first: Run) -> Iterator[tuple[Run, list[str]]]:
    while cores:
        most = first.copies
        while most:
            run, notes = replace(division, most_copies=min(most, division.most_copies or most)).for_cores(cores)
            if "copies" not in division.given and run.copies > most:  # a replay buffer has no batch to divide
                run = replace(run, copies=most)
            yield run, notes
            most //= 2
        cores = cores * 3 // 4
    if first.max_envs and "workers" not in division.given:  # simulators that wait have more workers than cores
        for workers in range(min(first.worker_count, first.max_envs), 0, -1):
            fewer = replace(division, run=replace(division.run, workers=workers), given=division.given | {"workers"})
            yield replace(fewer, most_copies=1).for_cores(workers)
