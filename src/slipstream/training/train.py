"""`train` and `resume`: each call opens either a new run or a stored one, and then trains it."""

from __future__ import annotations

import os
from collections.abc import Callable
from pathlib import Path
from typing import Unpack

from slipstream.config.request import read_request
from slipstream.config.run import Run
from slipstream.config.typed_options import TrainOptions
from slipstream.errors import ConfigError
from slipstream.examination.planning import make_request
from slipstream.processes.launcher import Launcher
from slipstream.training import requeue
from slipstream.training.callbacks import Callback, Callbacks
from slipstream.training.new_run import begin
from slipstream.training.pending import finish
from slipstream.training.resumed_run import reopen_run, repeat_request
from slipstream.training.segments import Segments
from slipstream.training.session.result import Result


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
        outcome = repeat_request(Path(run), request, objects, env, Segments(show, launcher, called))
        if isinstance(outcome, Result):
            return outcome
        return finish(outcome, notify)
    pending = begin(
        env, run, torso, settings, show=show, options=options, launcher=launcher, callbacks=called, preset=preset
    )
    return finish(pending, notify)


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
    pending = reopen_run(run, env, torso, read_request(None, settings).stated, Segments(show, launcher, called))
    return finish(pending, notify)
