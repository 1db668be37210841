"""Opens a new run: request, plan, final plan, directory."""

from __future__ import annotations

import os
import time
import warnings
from collections.abc import Callable, Mapping
from dataclasses import replace
from pathlib import Path

from slipstream.assembly.features import list_features
from slipstream.config.completion import complete_run
from slipstream.config.env_indices import count_open_envs
from slipstream.config.facts import Facts
from slipstream.config.plan import OptionSource, Origin, Plan, list_values
from slipstream.config.resolver import resolve_again
from slipstream.config.run import Run, UserObjects
from slipstream.config.time_limits import parse_duration
from slipstream.config.values import KWARGS
from slipstream.errors import ConfigError, TooManyCopies
from slipstream.examination import probe
from slipstream.examination.planning import make_plan, make_request
from slipstream.examination.precision import decide_precision
from slipstream.processes.launcher import Launcher, reclaim
from slipstream.processes.simulator_pool import SimulatorPool, close_pool, find_open_pool
from slipstream.training.callbacks import Callbacks
from slipstream.training.pending import Pending
from slipstream.training.population import Population
from slipstream.training.race.budget import TimeBudget
from slipstream.training.race.ledger import Ledger
from slipstream.training.segments import Segments, choose_fastest_workers, join_cluster
from slipstream.training.session.run_directory import discard, make_directory, store_inputs


def begin(
    env: object,
    run: str | os.PathLike[str] | None,
    torso: Callable[..., object] | None,
    settings: Mapping[str, object],
    *,
    show: str,
    options: Run | None,
    launcher: Launcher | None,
    callbacks: Callbacks,
    preset: bool = True,
) -> Pending:
    """Set up the session of a new run from the arguments of `train`, without training yet."""
    segments = Segments(show, launcher, callbacks)  # a limit of time counts from here
    request, objects = make_request(env, torso, settings, options, preset)

    def examine(probe_run: Run, objects: UserObjects) -> Facts:
        """The examined environment is the first of the pool, if the plan keeps it."""
        if replace(probe_run, keep_open=probe_run.keep_open is not False).uses_pool:
            objects.pool = SimulatorPool(objects, launcher)
        return probe.measure_facts(probe_run, objects, launcher, request.stated.get("algorithm"))

    try:
        plan = make_plan(request, objects, launcher, examine)
        if not plan.run.uses_pool:
            close_pool(objects)
        elif objects.pool is None:
            objects.pool = SimulatorPool(objects, launcher)
        return _open_with_fallback(finalize_plan(plan, objects, launcher), objects, run, segments)
    except BaseException:
        close_pool(objects)
        raise


def _open_with_fallback(
    plan: Plan, objects: UserObjects, run: str | os.PathLike[str] | None, segments: Segments
) -> Pending:
    """Open the run, with a way to open it again with half of its environments if they cannot all exist."""
    pending = open_run(plan, objects, run, segments)
    count = count_open_envs(plan.run)
    if count == 1 or plan.run.cluster or {"workers", "copies"} <= plan.request.stated.keys():
        return pending

    def open_smaller(error: TooManyCopies) -> Pending:
        try:
            smaller = finalize_plan(resolve_again(plan, {"max_envs": count // 2}), objects, None)
        except ConfigError:  # the user's own options need more
            raise error from None
        discard(pending.work.directory, made=False)
        if objects.pool is not None:
            objects.pool.close_idle_hosts()
        cause = str(error).splitlines()[0].partition(". If only")[0]
        note = f"the run goes on with at most {count // 2} environments (max_envs), as {cause}"
        warnings.warn(note, stacklevel=2)
        again = _open_with_fallback(smaller, objects, pending.work.directory, segments)
        return again._replace(made_directory=pending.made_directory)

    return pending._replace(open_smaller=open_smaller)


def finalize_plan(plan: Plan, objects: UserObjects, launcher: Launcher | None) -> Plan:
    """Decide what takes a cluster's cores or a measurement, and check the options. Nothing changes the plan later.

    Raises:
        ConfigError: the options are invalid.
    """
    if plan.run.cluster:
        plan = resolve_again(plan, cores=join_cluster(plan.run))
        plan = replace(plan, run=replace(plan.run, workers=plan.run.workers or plan.machine.cores))
    plan = decide_precision(plan, objects, launcher)
    run = complete_run(plan.run)
    if run.workers == "auto":
        measured = {"precision": run.precision, "exclusive": False}
        run = choose_fastest_workers(lambda workers: resolve_again(plan, measured | {"workers": workers}).run, objects)
        plan = replace(plan, request=plan.request.with_arguments({"workers": run.workers}))
    before = list_values(plan.run)
    origins = dict(plan.origins)
    for name, value in list_values(run).items():
        if name not in KWARGS and value != before[name]:
            origins[name] = Origin(OptionSource.DERIVED, "for this machine")
    return replace(plan, run=run, origins=origins)


def open_run(plan: Plan, objects: UserObjects, run: str | os.PathLike[str] | None, segments: Segments) -> Pending:
    """Give a final plan its run directory and its first segment."""
    options = plan.run
    is_new = not (run and Path(run).exists())
    directory = make_directory(options, run)
    store_inputs(directory, options, objects)
    if segments.show in ("auto", "plain"):
        for feature in list_features(options):
            if line := feature.announce(objects):
                print(line, flush=True)
    if parse_duration(options.time_budget):
        return Pending(_open_budget(plan, objects, directory, segments), is_new)
    if options.population > 1:
        return Pending(Population(options, objects, directory, segments.show, segments.callbacks))
    segments.launcher = None if find_open_pool(options, objects) else reclaim(segments.launcher)
    return Pending(segments.start(options, objects, directory, plan), is_new)


def _open_budget(plan: Plan, objects: UserObjects, directory: Path, segments: Segments) -> TimeBudget:
    """Each trial makes its own plan from this one's request."""
    seconds = parse_duration(plan.run.time_budget)
    common = resolve_again(plan)
    for feature in list_features(plan.run):
        common = feature.share_among_trials(common)
    ledger = replace(Ledger.for_plan(common, seconds), used=time.monotonic() - segments.begun)
    ledger.add_work("examination", ledger.used)
    return TimeBudget(common, objects, directory, ledger, segments.show, segments.callbacks)
