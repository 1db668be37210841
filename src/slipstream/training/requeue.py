"""The command or program that began a run is started again, as by a batch system, and continues that run."""

from __future__ import annotations

import json
import os
from collections.abc import Collection
from contextlib import suppress
from dataclasses import replace
from pathlib import Path

from slipstream.assembly.user_code.env_identity import is_other_environment
from slipstream.assembly.user_code.own_code import list_options
from slipstream.assembly.user_code.program_settings import read_program
from slipstream.assembly.user_code.stored_program import list_other_settings
from slipstream.assembly.user_code.user_objects import capture_further_modules, name_own_code, separate_large_arguments
from slipstream.config.files import list_differences, load_config, run_from_dict
from slipstream.config.request import START_FILE, Request
from slipstream.config.run import Run
from slipstream.config.user_code.argument_values import are_same
from slipstream.config.user_code.user_objects import UserObjects
from slipstream.config.values import KWARGS, Json, nest_options
from slipstream.envs import registry
from slipstream.errors import ConfigError, explain_read_errors
from slipstream.experience.logs.data_frames import is_data_frame
from slipstream.planning.checks import check_resumed
from slipstream.store import checkpoint
from slipstream.store.run_lock import hold_directory
from slipstream.store.segments_file import read_segments
from slipstream.system.desktop import join_command
from slipstream.training.session.result import Result, from_summary
from slipstream.training.session.run_directory import discard

# How training is computed and watched, which leaves nothing to do once it has finished.
OF_EXECUTION = ("workers", "backend", "cluster", "device", "max_envs", "keep_open", "watch.", "limits.", "replay.place")


def is_requeued() -> bool:
    """Whether SLURM has started this job before."""
    return os.environ.get("SLURM_RESTART_COUNT", "0") not in ("", "0")


def can_continue(directory: Path) -> bool:
    """Whether a directory has a run to continue. One that was killed before it kept any weights is cleared."""
    if not (directory / "config.yaml").exists():
        return False
    if any(path for path in directory.glob("checkpoints/[!.]*") if path.name != checkpoint.CLONE) or any(
        (directory / name).exists() for name in ("population.json", "budget.json")
    ):
        return True
    ours = (directory / ".lock").exists() and not (directory / "summary.json").exists()
    if ours:
        with hold_directory(directory):  # raises for a live run, also one on another node
            discard(directory, made=False)
    return False


def find_changes(directory: Path, request: Request) -> Json:
    """Return the first command's options as `resume` takes them: without those that the run has turned into others."""
    old, asked = load_config(directory / "config.yaml"), request.stated
    _check_same_start(directory, old.init, asked.get("init"))
    decided = {"init", "time_budget", *(("workers", "copies") if old.waits else ())}
    decided |= {name for name in ("workers", "precision") if asked.get(name) in (0, "auto")}
    decided |= {"update"} if asked.get("update") == old.update else set()
    decided |= {name for name, value in asked.items() if is_data_frame(value)}
    whole = {} if request.config is None else {"algorithm": request.config.algorithm, "seed": request.config.seed}
    return whole | {name: value for name, value in asked.items() if name not in decided}


def _check_same_start(directory: Path, old: str, asked: object) -> None:
    """Paths are compared by their last parts, as a project may have been moved."""
    is_path = isinstance(asked, str | os.PathLike) and bool(asked) and ":" not in Path(asked).name
    if not is_path or Path(old).name == START_FILE:
        return
    if Path(str(asked)).absolute().name != Path(old).name:
        raise ConfigError(
            f"init: {directory} has started from {old or 'new weights'}, not from {asked}; a new run needs "
            "another directory"
        )


def list_repeated_options(first: Request, request: Request) -> list[str]:
    """List the options that the call of a time budget had too. Its winner may have turned them into others."""
    stated = first.stated
    return [name for name, value in request.stated.items() if name not in KWARGS and are_same(value, stated.get(name))]


def get_finished_result(
    directory: Path, settings: Json, objects: UserObjects, env: str | None = None, repeated: Collection[str] = ()
) -> Result | None:
    """Return the result of a run that has reached its steps or its target; None if there is more to train.

    Raises:
        ConfigError: the run is another experiment than `env` and `settings` ask for.
    """
    if not (checkpoint.list_checkpoints(directory) and (directory / "summary.json").exists()):
        return None
    state, old = checkpoint.load_newest(directory).state, load_config(directory / "config.yaml")
    if (network := name_own_code(objects).get("network", "")) != old.network:
        raise ConfigError(
            f"network: {directory} is a run of {old.network or 'a built-in one'}, not of {network or 'that'}"
        )
    total = settings.get("total_steps", old.total_steps)
    ended_early = state["solved_at"] is not None or (directory / "budget.json").exists()
    if state["steps"] < total and (not ended_early or total != old.total_steps):
        return None
    new = separate_large_arguments(run_from_dict(nest_options(settings), old), objects)
    # The same class may be given as an object, by its module or by its file.
    if env is not None and env.rpartition(":")[2] != old.env.rpartition(":")[2]:
        new = replace(new, env=env if objects.env else registry.find(env))
    try:
        check_resumed(old, new.with_learners(old.replay.learners))
    except ConfigError as error:
        raise ConfigError(f"run: {directory} holds another experiment. {error}") from None
    if changes := _list_unmet_changes(directory, old, new, objects, repeated):
        raise ConfigError(
            f"run: {directory} has finished without these changes: {'; '.join(changes)}. Give a larger total_steps to "
            "continue it with them, or another directory for a new run"
        )
    with explain_read_errors(f"{directory / 'summary.json'}: damaged"):
        return from_summary(
            _relocate_summary(json.loads((directory / "summary.json").read_bytes()), directory), objects
        )


def _list_unmet_changes(
    directory: Path, old: Run, new: Run, objects: UserObjects, repeated: Collection[str]
) -> list[str]:
    """List what a call asks for, and a finished run has had neither at its end nor at the start of its last call."""
    start: Json = {}
    with suppress(OSError, ValueError, IndexError):
        start = [segment for segment in read_segments(directory) if segment.get("begins_call", True)][-1]
    first = run_from_dict(start["config"]) if start else old
    since_start = {change.partition(":")[0] for change in list_differences(first, new)}
    changes = []
    for change in list_differences(old, replace(new, total_steps=old.total_steps)):
        name = change.partition(":")[0]
        if name in since_start and name not in repeated and not name.startswith(OF_EXECUTION):
            changes.append(change)
    state = capture_further_modules(objects, list_options(new)).module_state
    changes += list_other_settings(read_program(directory), state)
    if is_other_environment(start.get("identity", {}), objects.env):
        changes.append("the code or the settings of env")
    return changes


def _relocate_summary(summary: Json, directory: Path) -> Json:
    """After a move, the commands of a time budget may name files that are gone; its configuration does not."""
    if "command" in summary and not Path(summary["run"]).exists():
        summary["command"] = join_command(["slipstream", "train", "--config", str(directory / "config.yaml")])
        summary.pop("start_command", None)
    return summary | {"run": str(directory)}
