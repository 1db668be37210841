"""Train a policy, or go on training one: from the request to a session (session.py)."""

from __future__ import annotations

import dataclasses
import os
import tempfile
from collections.abc import Callable
from pathlib import Path
from typing import TYPE_CHECKING, Any

from slipstream.config.arguments import External
from slipstream.config.checks import check_resumed, check_run
from slipstream.config.files import differences, load_config, run_from_dict, save_config
from slipstream.config.run import Given, Run
from slipstream.config.values import KWARGS, nested
from slipstream.envs.core import instances
from slipstream.errors import ConfigError
from slipstream.store import checkpoint
from slipstream.training.assembly.user_objects import given_again, separated, with_arguments, write_given
from slipstream.training.callbacks import Hooks
from slipstream.training.processes.launcher import Launcher, reclaim
from slipstream.training.session.configure import chosen, configure, request_of
from slipstream.training.session.run_directory import discard, make_directory
from slipstream.training.session.session import Result, Session
from slipstream.watch import notify as notifying

if TYPE_CHECKING:
    from slipstream.training.population import Population

Hook = Callable[..., object]


def train(
    env: Any = None,
    *,
    preset: bool = True,
    run: str | os.PathLike[str] | None = None,
    torso: Callable[..., Any] | None = None,
    show: str = "auto",
    options: Run | None = None,
    launcher: Launcher | None = None,
    notify: str = "",
    hooks: Any = None,
    on_update: Hook | None = None,
    on_episode: Hook | None = None,
    on_evaluation: Hook | None = None,
    on_checkpoint: Hook | None = None,
    **settings: Any,
) -> Result:
    """Train a policy.

    Args:
        env: a Gymnasium id, `file.py:Name` or `module:Name`, a class or function that makes an environment, or an
            environment. A class or function with a parameter `env_index` gets a number of its own for each.
        preset: False ignores the environment's preset. Without one the configuration is derived from the environment.
        run: directory of the run; default `runs/<env>-<algorithm>-<time>`.
        torso: a callable from observation shape to an nn.Module with `out_features`.
        show: `auto` (live on a terminal, else lines), `plain` or `none`.
        options: a whole configuration; without it the preset or the derived configuration is the base.
        launcher: a launcher that is already importing (the command line starts one early).
        notify: a web address or a command that gets the run's figures as JSON when it ends, however it does.
        hooks: one or several objects with methods `on_update`, `on_episode`, `on_evaluation` or `on_checkpoint`.
        on_update, on_episode, on_evaluation, on_checkpoint: functions that this process calls with the `Progress` of
            the run, and with what has happened: an `Episode`, the figures of an evaluation, a checkpoint's path.
        **settings: fields of `Run` laid over the base; nested ones as dictionaries or dotted names, as in
            `algo={"learning_rate": 1e-3}`. `algorithm` (or `algo`) may be a module, or the path of a file.

    Raises:
        ConfigError: the request makes no sense; nothing was started.
        RunFailed: workers failed too often; the last checkpoint is kept.
        Interrupted: Ctrl-C or SIGTERM; the run was checkpointed.
        Exception: what a hook has raised; the run was checkpointed.
    """
    called = Hooks(
        hooks, on_update=on_update, on_episode=on_episode, on_evaluation=on_evaluation, on_checkpoint=on_checkpoint
    )
    return finish(begin(env, run, torso, show, options, launcher, called, settings, preset), notify)


def finish(session: Session | Population, whom: str = "") -> Result:
    """Carry out a session, and those that go on from it where a hook has changed options; then tell `whom`."""
    place = str(session.directory)
    try:
        result = _through(session)
    except BaseException as e:
        if isinstance(session, Session) and session.new is not None and not session.has_stepped:
            discard(session.directory, session.new)
        if whom:
            notifying.notify(whom, f"{place} ended: {e or type(e).__name__}", {"run": place, "error": str(e)})
        raise
    if whom:
        mean = f", mean return {result.mean_return:.1f}" if result.episodes else ""
        notifying.notify(whom, f"{place} has ended after {result.steps:,} steps{mean}", result.summary)
    return result


def _through(session: Session | Population) -> Result:
    while True:
        result = session.run()
        if session.changed is None or session.progress.ending:
            return result
        before, changes = session, session.changed
        session = go_on(before.directory, before.given, changes, before.show_mode, None, before.hooks)
        session.earlier, session.first, session.notebook = before.seconds, before.first, before.notebook
        session.told, session.before = before.told, before
        before.before = None
        before.progress.session, session.progress = session, before.progress


def begin(
    env: Any, run: str | os.PathLike[str] | None, torso: Callable[..., Any] | None, show: str, options: Run | None,
    launcher: Launcher | None, hooks: Hooks, settings: dict[str, Any], preset: bool = True,
) -> Session | Population:  # fmt: skip
    """The session of a new run, as `train` is asked for it; nothing is trained yet."""
    name, given = request_of(env, torso, settings, options)
    made = configure(name, given, settings, preset=preset, base=options, launcher=launcher)
    ready = check_run(_spread(made.run))
    if ready.workers == "auto":
        ready = _auto(ready, given)
    new = not (run and Path(run).exists())
    directory = make_directory(ready, run)
    save_config(ready, directory / "config.yaml")
    write_given(directory, given, ready)
    if ready.population > 1:
        from slipstream.training.population import Population

        return Population(ready, given, directory, show, hooks)
    session = Session(ready, given, directory, show, reclaim(launcher), hooks)
    session.new, session.configuration = new, made
    return session


def resume(
    run: str | os.PathLike[str], *, env: Any = None,
    torso: Callable[..., Any] | None = None, show: str = "auto", launcher: Launcher | None = None, notify: str = "",
    hooks: Any = None, on_update: Hook | None = None, on_episode: Hook | None = None, on_evaluation: Hook | None = None,
    on_checkpoint: Hook | None = None, **settings: Any,
) -> Result:  # fmt: skip
    """Go on with a run from its newest whole checkpoint, with its own configuration.

    `settings` are laid over that; every difference is shown and logged. `env` and `torso` are what the run was
    trained with, where that cannot be imported; `notify`, `hooks` and those that follow are as of `train`.

    With another `env` or `env_kwargs`, or after the environment's code was edited, the best policy so far is kept as
    `checkpoints/best-until-STEP`, and evaluations and targets start again.

    Raises:
        ConfigError: no checkpoint, or settings that do not fit it.
    """
    directory = Path(run)
    called = Hooks(
        hooks, on_update=on_update, on_episode=on_episode, on_evaluation=on_evaluation, on_checkpoint=on_checkpoint
    )
    if not (directory / "population.json").exists():
        checkpoint.newest(directory)  # else there is nothing to go on from, whatever the options
    old = load_config(directory / "config.yaml")
    if isinstance(env, str) and (env == old.env or ":" not in env):  # an id, which must be the run's
        settings["env"], env = env, None
    if (settings.get("workers", 1), settings.get("copies", 1)) != (1, 1) and old.exclusive:
        settings.setdefault("exclusive", False)
    once = bool(settings.get("exclusive", old.exclusive)) and settings.get("backend", old.backend) == "thread"
    given = given_again(run, env, torso, once)
    if isinstance(given.env, instances.Instance) and given.env.borrowed:
        settings |= {"workers": 1, "copies": 1, "backend": "thread", "exclusive": True}
    for name in KWARGS:  # arguments that the run could not store are given again, beside the others
        lacking = {k for k, v in getattr(old, name).items() if isinstance(v, External) and not v.stored}
        if settings.get(name) and set(settings[name]) <= lacking:
            settings[name] = {**getattr(old, name), **settings[name]}
    if algorithm := chosen(settings):
        settings["algorithm"] = algorithm
    if old.population > 1:
        from slipstream.training.population import Population

        new = _changed(old, settings, given, directory)
        check_resumed(old, new)
        if new.population != old.population:
            raise ConfigError(f"population: the run has {old.population} members, not {new.population}")
        save_config(new, directory / "config.yaml")
        write_given(directory, given, new)
        return finish(Population(new, given, directory, show, called, resumed=True), notify)
    return finish(go_on(directory, given, settings, show, launcher, called), notify)


def _changed(old: Run, settings: dict[str, Any], given: Given, directory: Path) -> Run:
    """A run's options with `settings` over them, checked."""
    new = with_arguments(separated(run_from_dict(nested(settings), old), given), given, directory)
    if isinstance(given.env, instances.Instance) and differences(
        old, dataclasses.replace(old, env_kwargs=new.env_kwargs)
    ):
        given.env(**new.env_kwargs)
    return check_run(_spread(new))


def go_on(
    directory: Path, given: Given, settings: dict[str, Any], show: str, launcher: Launcher | None, hooks: Hooks
) -> Session:
    """The session that goes on from a run's newest checkpoint, with other options where `settings` has them."""
    loaded = checkpoint.newest(directory)
    old = load_config(directory / "config.yaml")
    new = _changed(old, settings, given, directory)
    if new.workers == "auto":
        new = _auto(new, given)
    check_resumed(old, new)
    if loaded.state["steps"] >= new.total_steps:
        raise ConfigError(
            f"total_steps: the run has {loaded.state['steps']:,} of its {new.total_steps:,} steps; "
            "give a larger --total-steps to go on"
        )
    session = Session(new, given, directory, show, launcher, hooks)
    session.loaded, session.first = loaded, loaded.state["steps"]
    session.changes = differences(old, new)
    return session


def _spread(run: Run) -> Run:
    """With a cluster: join it, and take as many workers as it has cores where none are asked for."""
    if not run.cluster:
        return run
    from slipstream.training.cluster.connection import connect, gpus_of_workers

    check_run(run)  # before anybody waits for a network
    cores = connect(run.cluster, gpus_of_workers(run))
    return run if run.workers else dataclasses.replace(run, workers=cores)


def _auto(run: Run, given: Given) -> Run:
    """The run with as many workers as are fastest here; each count is tried for a moment."""
    from slipstream.training.session.worker_count import best_workers

    def measure(workers: int, seconds: float) -> float:
        with tempfile.TemporaryDirectory() as place:
            trial = dataclasses.replace(
                run, workers=workers, target_return=None, total_steps=10**12, record=False,
                limits=dataclasses.replace(run.limits, max_seconds=seconds),
                watch=dataclasses.replace(run.watch, tensorboard=False, wandb="", mlflow=""),
            )  # fmt: skip
            return Session(trial, given, Path(place), "none", None).run().steps_per_second

    return dataclasses.replace(run, workers=best_workers(measure))
