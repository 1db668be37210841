"""`train` and `resume`: from a request to a session (session/session.py)."""

from __future__ import annotations

import json
import os
import statistics
import time
from collections.abc import Callable, Mapping
from dataclasses import replace
from pathlib import Path
from typing import NamedTuple, Unpack

from gymnasium.vector import VectorEnv

from slipstream.config.arguments import External
from slipstream.config.checks import check_resumed, check_run
from slipstream.config.files import load_config, save_config
from slipstream.config.plan import Plan
from slipstream.config.request import read_request
from slipstream.config.resolver import resolve, resolve_again
from slipstream.config.run import Run, UserObjects
from slipstream.config.time_limits import parse_duration
from slipstream.config.typed_options import TrainOptions
from slipstream.config.values import KWARGS, Json
from slipstream.envs import registry
from slipstream.envs.core import instances
from slipstream.errors import ConfigError, Interrupted, explain_read_errors, quote_shell_word
from slipstream.store import checkpoint
from slipstream.training.assembly.user_objects import load_user_objects, override_env_kwargs, write_user_objects
from slipstream.training.callbacks import Callback, Callbacks
from slipstream.training.population import Population
from slipstream.training.processes.keeper import Keeper
from slipstream.training.processes.launcher import Launcher, reclaim
from slipstream.training.segments import Segments, apply_overrides, choose_fastest_workers, join_cluster
from slipstream.training.session import requeue
from slipstream.training.session.conclusion import TIME_FRACTION
from slipstream.training.session.planning import describe_machine, find_access, make_plan, make_request, name_opponent
from slipstream.training.session.precision import decide_precision
from slipstream.training.session.result import Result
from slipstream.training.session.run_directory import discard, make_directory
from slipstream.training.time_budget.budget import TimeBudget
from slipstream.training.time_budget.ledger import Ledger, read_unfinished
from slipstream.training.time_budget.shared_clone import share_clone
from slipstream.watch import notify as notifying
from slipstream.watch.digits import format_figure


def train(
    env: object = None,
    *,
    preset: bool = True,
    resume: bool = False,
    run: str | os.PathLike[str] | None = None,
    torso: Callable[..., object] | None = None,
    show: str = "auto",
    options: Run | None = None,
    launcher: Launcher | None = None,
    notify: str = "",
    callbacks: object = None,
    hooks: object = None,
    on_update: Callback | None = None,
    on_episode: Callback | None = None,
    on_evaluation: Callback | None = None,
    on_checkpoint: Callback | None = None,
    **settings: Unpack[TrainOptions],
) -> Result:
    """Train a policy.

    Args:
        env: a Gymnasium id, `file.py:Name` or `module:Name`, a class or function that makes an environment, or an
            environment. A class or function with a parameter `env_index` gets a unique index for each environment.
        preset: False ignores the environment's preset. Without one the configuration is derived from the environment.
        resume: continue the run in `run` if there is one, or return its result if it has finished. A job that SLURM
            has requeued does so by itself.
        run: directory of the run; default `runs/<env>-<algorithm>-<time>`.
        torso: a callable from observation shape to an nn.Module with `out_features`.
        show: `auto` (live on a terminal, else lines), `plain` or `none`.
        options: a whole configuration; without it the preset or the derived configuration is the base.
        launcher: a launcher that is already importing (the command line starts one early).
        notify: a web address or a command that gets the run's summary as JSON when it ends, also on failure.
        callbacks: one or several objects with methods `on_update`, `on_episode`, `on_evaluation` or `on_checkpoint`.
        hooks: another name for `callbacks`.
        on_update, on_episode, on_evaluation, on_checkpoint: functions that this process calls with the `Progress` of
            the run, and with the event: an `Episode`, the figures of an evaluation, a checkpoint's path.
        **settings: fields of `Run` that override the base; nested ones as dictionaries or dotted names, as in
            `algo={"learning_rate": 1e-3}`. `algorithm` (or `algo`) may be a module, or the path of a file. `config`
            names a YAML file of options, which the others override.

    Raises:
        ConfigError: the options are invalid; nothing was started.
        RunFailed: workers failed too often; the last checkpoint is kept.
        Interrupted: Ctrl-C or SIGTERM; the run was checkpointed.
        Exception: what a callback has raised; the run was checkpointed.
    """
    called = Callbacks(
        callbacks,
        hooks,
        on_update=on_update,
        on_episode=on_episode,
        on_evaluation=on_evaluation,
        on_checkpoint=on_checkpoint,
    )
    if resume and not run:
        raise ConfigError("resume: needs the directory of the run, as run= or --run")
    if run and (resume or requeue.is_requeued()) and requeue.can_continue(Path(run)):
        request, objects = make_request(env, torso, settings, options)
        changes = requeue.find_changes(Path(run), request)
        if read_unfinished(Path(run)):
            changes = {
                name: value for name, value in request.stated.items() if name not in ("time_budget", "init", *KWARGS)
            }
        elif done := requeue.get_finished_result(
            Path(run), changes, objects, request.env if env or request.base else None
        ):
            return done
        if objects.against.value is not None:  # its name may not find it
            changes["against"] = objects.against.value
        return finish(reopen(run, env, torso, changes, Segments(show, launcher, called)), notify)
    return finish(
        begin(
            env, run, torso, settings, show=show, options=options, launcher=launcher, callbacks=called, preset=preset
        ),
        notify,
    )


class Pending(NamedTuple):
    """A run that is ready to start; `made_directory` is None unless the run is new."""

    work: Segments | Population | TimeBudget
    made_directory: bool | None = None


def finish(pending: Pending, notify: str = "") -> Result:
    """Train to the end, then send the notification. A new run that fails before its first step is removed."""
    work, place = pending.work, str(pending.work.directory)
    try:
        result = work.run_with_verdict() if isinstance(work, Segments) else work.run()
    except BaseException as e:
        unused = isinstance(work, Segments) and work.session.plan is not None and not work.session.has_stepped
        if isinstance(work, TimeBudget):
            unused = not any(work.directory.glob("attempts/*/metrics.jsonl"))
        if unused and pending.made_directory is not None:
            discard(work.directory, pending.made_directory)
            if isinstance(e, Interrupted):  # its advice to resume no longer holds
                e.args = Interrupted.by(e, " before training began").args
        if notify:
            notifying.notify(notify, f"{place} ended: {e or type(e).__name__}", {"run": place, "error": str(e)})
        raise
    if notify:
        mean = f", mean return {format_figure(result.mean_return)}" if result.episodes else ""
        notifying.notify(notify, f"{place} has ended after {result.steps:,} steps{mean}", result.summary)
    return result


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
        return open_run(make_plan(request, objects, launcher), objects, run, segments)
    except BaseException:
        objects.keeper.close()
        raise


def open_run(plan: Plan, objects: UserObjects, run: str | os.PathLike[str] | None, segments: Segments) -> Pending:
    """Check a plan, and give it a run directory and its first segment."""
    if plan.run.cluster:
        plan = resolve_again(plan, cores=join_cluster(plan.run))
        plan = replace(plan, run=replace(plan.run, workers=plan.run.workers or plan.machine.cores))
    plan = decide_precision(plan, objects, segments.launcher)
    ready = check_run(plan.run)
    if ready.workers == "auto":
        measured = {"precision": ready.precision, "exclusive": False}
        ready = choose_fastest_workers(
            lambda workers: resolve_again(plan, measured | {"workers": workers}).run, objects
        )
    new = not (run and Path(run).exists())
    directory = make_directory(ready, run)
    save_config(ready, directory / "config.yaml")
    write_user_objects(directory, objects, ready)
    if ready.teacher and not objects.clone and segments.show in ("auto", "plain"):
        steps = f" in the first {ready.cloning_steps:,} steps" * bool(ready.cloning_steps)
        print(f"cloning {Path(ready.init).name}{steps}", flush=True)
    if seconds := parse_duration(ready.time_budget):
        plan = resolve_again(plan, {"workers": ready.workers} if plan.run.workers == "auto" else {})
        plan = share_clone(plan) if ready.teacher else plan
        ledger = replace(Ledger.for_plan(plan, seconds), used=time.monotonic() - segments.begun)
        return Pending(TimeBudget(plan, objects, directory, ledger, segments.show, segments.callbacks), new)
    if ready.population > 1:
        return Pending(Population(ready, objects, directory, segments.show, segments.callbacks))
    segments.launcher = reclaim(segments.launcher)
    return Pending(segments.start(ready, objects, directory, plan), new)


def resume(
    run: str | os.PathLike[str],
    *,
    env: object = None,
    torso: Callable[..., object] | None = None,
    show: str = "auto",
    launcher: Launcher | None = None,
    notify: str = "",
    callbacks: object = None,
    hooks: object = None,
    on_update: Callback | None = None,
    on_episode: Callback | None = None,
    on_evaluation: Callback | None = None,
    on_checkpoint: Callback | None = None,
    **settings: Unpack[TrainOptions],
) -> Result:
    """Resume a run from its newest intact checkpoint, with its own configuration.

    `settings` override that configuration, and every difference is shown and logged. `env` and `torso` are needed where
    the run's own cannot be imported. The other arguments are as in `train`.

    With another `env` or `env_kwargs`, or after the environment's code was edited, the best policy so far is kept as
    `checkpoints/best-until-STEP`, and evaluations and targets start again.

    Raises:
        ConfigError: no checkpoint, or settings that do not fit it.
    """
    called = Callbacks(
        callbacks,
        hooks,
        on_update=on_update,
        on_episode=on_episode,
        on_evaluation=on_evaluation,
        on_checkpoint=on_checkpoint,
    )
    return finish(
        reopen(run, env, torso, read_request(None, settings).stated, Segments(show, launcher, called)), notify
    )


def reopen(
    run: str | os.PathLike[str],
    env: object,
    torso: Callable[..., object] | None,
    settings: Json,
    segments: Segments,
) -> Pending:
    """Set up the next segment of a stored run from the arguments of `resume`, without training yet."""
    directory = Path(run)
    if directory.is_file() or (directory / "state.json").exists():
        home = checkpoint.find_run_directory(directory)
        run_of_it = f"`slipstream resume {quote_shell_word(home)}` continues its run, and " if home != directory else ""
        raise ConfigError(
            f"{directory} is one policy or checkpoint, not a run; {run_of_it}"
            f"`slipstream train ENV --init {quote_shell_word(directory)}` starts a new run from it"
        )
    given = UserObjects()
    if "against" in settings:
        settings["against"] = name_opponent(settings["against"], given)
    if (ledger := read_unfinished(directory)) is not None:
        objects = replace(load_user_objects(run, env, torso), against=given.against)
        return Pending(_reopen_budget(directory, ledger, objects, settings, segments))
    if not (directory / "population.json").exists():
        checkpoint.load_newest(directory)  # else there is nothing to continue from, whatever the options
    old = load_config(directory / "config.yaml")
    if seconds := parse_duration(settings.pop("time_budget", 0)):
        settings.setdefault("total_steps", _estimate_total_steps(directory, seconds))
        segments.deadline = segments.begun + (1 - TIME_FRACTION) * seconds
    if isinstance(env, str) and (env == old.env or ":" not in env):  # an id, which must be the run's
        settings["env"], env = env, None
    if (settings.get("workers", 1), settings.get("copies", 1)) != (1, 1) and old.exclusive:
        settings.setdefault("exclusive", False)
    once = bool(settings.get("exclusive", old.exclusive)) and settings.get("backend", old.backend) == "thread"
    objects = load_user_objects(run, env, torso, once)
    if "against" in settings:
        objects.against = given.against
    if isinstance(objects.env, instances.Instance) and objects.env.borrowed:
        size = objects.env.env.num_envs if isinstance(objects.env.env, VectorEnv) else 1
        settings |= {"workers": 1, "copies": size, "backend": "thread", "exclusive": size == 1}
    for name in KWARGS:  # arguments that the run could not store are given again, beside the others
        lacking = {k for k, v in getattr(old, name).items() if isinstance(v, External) and not v.stored}
        if settings.get(name) and set(settings[name]) <= lacking:
            settings[name] = {**getattr(old, name), **settings[name]}
    if old.population > 1:
        new = apply_overrides(old, settings, objects, directory)
        check_resumed(old, new)
        if new.population != old.population:
            raise ConfigError(f"population: the run has {old.population} members, not {new.population}")
        save_config(new, directory / "config.yaml")
        write_user_objects(directory, objects, new)
        return Pending(Population(new, objects, directory, segments.show, segments.callbacks, resumed=True))
    return Pending(segments.resume(directory, objects, settings))


def _reopen_budget(
    directory: Path, ledger: Ledger, objects: UserObjects, settings: Json, segments: Segments
) -> TimeBudget:
    """Continue an interrupted time budget for the time that it has left, or for a new `time_budget`."""
    request, facts = ledger.restore_inputs()
    if seconds := parse_duration(settings.pop("time_budget", 0)):
        ledger.seconds = ledger.used + seconds
    if objects.env is not None and objects.env == request.env:
        objects.env = None
    env = objects.env or request.env
    named = (env if isinstance(env, str) else registry.get_env_name(env)).rpartition(":")[2]
    changes = [name for name, value in settings.items() if value != request.stated.get(name)]
    if changes := changes + ["env"] * (named != request.env.rpartition(":")[2]):
        raise ConfigError(
            f"{changes[0]}: {directory} has an unfinished time budget, whose attempts must stay comparable; resume it "
            f"with no option but time_budget, or resume one of the runs in {directory / 'attempts'}"
        )
    plan = resolve(request, find_access(request, objects), facts, describe_machine())
    plan = resolve_again(plan, cores=join_cluster(plan.run)) if plan.run.cluster else plan
    override_env_kwargs(plan.run, objects, directory)
    return TimeBudget(plan, objects, directory, ledger, segments.show, segments.callbacks)


def _estimate_total_steps(directory: Path, seconds: float) -> int:
    """Estimate a stored run's total steps after `seconds` more, from its latest speed."""
    with explain_read_errors(f"time_budget: {directory} has no record of its speed; give total_steps too"):
        lines = (directory / "metrics.jsonl").read_bytes().splitlines()[-100:-1]
        speed = statistics.fmean(json.loads(line)["steps_per_second"] for line in lines)
    return int(checkpoint.load_newest(directory).state["steps"] + max(1, (1 - TIME_FRACTION) * seconds * speed))
