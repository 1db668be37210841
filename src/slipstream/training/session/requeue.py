"""The command or program that began a run is started again, as by a batch system, and continues that run."""

from __future__ import annotations

import json
import os
from pathlib import Path

from slipstream.config.files import load_config
from slipstream.config.run import UserObjects
from slipstream.config.values import Json, flat, nested
from slipstream.errors import reading
from slipstream.store import checkpoint
from slipstream.store.run_lock import trainer
from slipstream.training.session.result import Result, from_summary
from slipstream.training.session.run_directory import discard


def requeued() -> bool:
    """Whether SLURM has started this job before."""
    return os.environ.get("SLURM_RESTART_COUNT", "0") not in ("", "0")


def can_continue(directory: Path) -> bool:
    """Whether a directory has a run to continue. One that was killed before it kept any weights is cleared."""
    if not (directory / "config.yaml").exists():
        return False
    if any(directory.glob("checkpoints/[!.]*")) or (directory / "population.json").exists():
        return True
    ours = (directory / ".lock").exists() and not (directory / "summary.json").exists()
    if ours and trainer(directory) is None:
        discard(directory, made=False)
    return False


def repeated(directory: Path, settings: Json) -> Json:
    """The first command's settings as `resume` takes them: without those that the run has turned into others."""
    old, asked = load_config(directory / "config.yaml"), flat(nested(settings))
    decided = {"init", *(("workers", "copies") if old.waits else ())}
    decided |= {name for name in ("workers", "precision") if asked.get(name) in (0, "auto")}
    return {name: value for name, value in asked.items() if name not in decided}


def finished(directory: Path, settings: Json, objects: UserObjects) -> Result | None:
    """The result of a run that has reached its steps or its target; None if there is more to train."""
    if not (checkpoint.found(directory) and (directory / "summary.json").exists()):
        return None
    state, old = checkpoint.newest(directory).state, load_config(directory / "config.yaml")
    total = settings.get("total_steps", old.total_steps)
    if state["steps"] < total and (state["solved_at"] is None or total != old.total_steps):
        return None
    with reading(f"{directory / 'summary.json'}: damaged"):
        return from_summary(json.loads((directory / "summary.json").read_bytes()) | {"run": str(directory)}, objects)
