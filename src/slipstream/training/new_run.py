"""Opens a new run: request, plan, final plan, directory."""

from __future__ import annotations

import os
import time
from collections.abc import Callable, Mapping
from dataclasses import replace
from pathlib import Path

from slipstream.assembly.features import list_features
from slipstream.config.completion import complete_run
from slipstream.config.plan import OptionSource, Origin, Plan, list_values
from slipstream.config.resolver import resolve_again
from slipstream.config.run import Run, UserObjects
from slipstream.config.time_limits import parse_duration
from slipstream.config.values import KWARGS
from slipstream.examination.planning import make_plan, make_request
from slipstream.examination.precision import decide_precision
from slipstream.processes.keeper import Keeper
from slipstream.processes.launcher import Launcher, reclaim
from slipstream.training.callbacks import Callbacks
from slipstream.training.pending import Pending
from slipstream.training.population import Population
from slipstream.training.race.budget import TimeBudget
from slipstream.training.race.ledger import Ledger
from slipstream.training.segments import Segments, choose_fastest_workers, join_cluster
from slipstream.training.session.run_directory import make_directory, store_inputs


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
    objects.keeper = Keeper()
    try:
        plan = make_plan(request, objects, launcher)
        return open_run(finalize_plan(plan, objects, launcher), objects, run, segments)
    except BaseException:
        objects.keeper.close()
        raise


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
    segments.launcher = reclaim(segments.launcher)
    return Pending(segments.start(options, objects, directory, plan), is_new)


def _open_budget(plan: Plan, objects: UserObjects, directory: Path, segments: Segments) -> TimeBudget:
    """Each trial makes its own plan from this one's request."""
    seconds = parse_duration(plan.run.time_budget)
    common = resolve_again(plan)
    for feature in list_features(plan.run):
        common = feature.share_among_trials(common)
    ledger = replace(Ledger.for_plan(common, seconds), used=time.monotonic() - segments.begun)
    return TimeBudget(common, objects, directory, ledger, segments.show, segments.callbacks)
