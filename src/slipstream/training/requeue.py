"""The command or program that began a run is started again, as by a batch system, and continues that run."""

from __future__ import annotations

import json
import os
import warnings
from dataclasses import replace
from pathlib import Path

from slipstream.assembly.user_objects import name_own_code, separate_large_arguments
from slipstream.config.files import list_differences, load_config, run_from_dict
from slipstream.config.request import Request
from slipstream.config.user_objects import UserObjects
from slipstream.config.values import Json, nest_options
from slipstream.envs import registry
from slipstream.errors import ConfigError, explain_read_errors
from slipstream.experience.logs.data_frames import is_data_frame
from slipstream.planning.checks import check_resumed
from slipstream.store import checkpoint
from slipstream.store.run_lock import hold_directory
from slipstream.system.desktop import join_command
from slipstream.training.session.result import Result, from_summary
from slipstream.training.session.run_directory import discard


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
    decided = {"init", "time_budget", *(("workers", "copies") if old.waits else ())}
    decided |= {name for name in ("workers", "precision") if asked.get(name) in (0, "auto")}
    decided |= {"update"} if asked.get("update") == old.update else set()
    decided |= {name for name, value in asked.items() if is_data_frame(value)}
    whole = {} if request.config is None else {"algorithm": request.config.algorithm, "seed": request.config.seed}
    return whole | {name: value for name, value in asked.items() if name not in decided}


def get_finished_result(directory: Path, settings: Json, objects: UserObjects, env: str | None = None) -> Result | None:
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
    if changes := "; ".join(list_differences(old, replace(new, total_steps=old.total_steps))):
        warnings.warn(f"{directory} has finished, so this is its result without these changes: {changes}", stacklevel=3)
    with explain_read_errors(f"{directory / 'summary.json'}: damaged"):
        return from_summary(
            _relocate_summary(json.loads((directory / "summary.json").read_bytes()), directory), objects
        )


def _relocate_summary(summary: Json, directory: Path) -> Json:
    """After a move, the commands of a time budget may name files that are gone; its configuration does not."""
    if "command" in summary and not Path(summary["run"]).exists():
        summary["command"] = join_command(["slipstream", "train", "--config", str(directory / "config.yaml")])
        summary.pop("start_command", None)
    return summary | {"run": str(directory)}
