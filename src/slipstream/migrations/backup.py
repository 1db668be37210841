"""Keeps a run of an earlier format as it was, before a command writes into it. Its own release still opens the copy."""

from __future__ import annotations

import json
import os
import re
import shutil
from contextlib import suppress
from pathlib import Path

from slipstream.errors import ConfigError
from slipstream.migrations import FORMAT, STEPS
from slipstream.migrations.yaml_text import find_format
from slipstream.system.files import replace_path, restrict_tree, sync_directory

FOLDER = f"before-format-{FORMAT}"
NOT_COPIED = (".*", "before-format-*", "exports", "outputs", "tensorboard", "videos")  # temporary, or only added to
MAX_NESTING = 2  # of a trial or a member within its run


def back_up_run(directory: Path) -> None:
    """Copy an outdated run to `FOLDER`, once. The copy is whole or absent; the caller holds the run's lock.

    Raises:
        ConfigError: the copy cannot be written, as on a full disk.
    """
    if not _is_outdated(directory) or find_backup(directory) is not None:
        return
    temporary = directory / f".{FOLDER}.tmp"
    shutil.rmtree(temporary, ignore_errors=True)  # of a command that was killed
    try:
        temporary.mkdir(0o700)
        ignore = shutil.ignore_patterns(*NOT_COPIED)
        shutil.copytree(directory, temporary, True, ignore, _copy_durably, dirs_exist_ok=True)
        restrict_tree(temporary if Path.cwd().is_relative_to(directory.resolve()) else directory)
        for place, _, _ in os.walk(temporary):
            sync_directory(Path(place))
        replace_path(temporary, directory / FOLDER)
        sync_directory(directory)
    except OSError as error:
        shutil.rmtree(temporary, ignore_errors=True)
        reason = error.args[0][0][2] if isinstance(error, shutil.Error) else error.strerror
        raise ConfigError(
            f"{directory} is of an earlier format, and cannot be copied to {FOLDER}/ before it is changed: {reason}. "
            "The run is unchanged; make room for a copy of it, and repeat the command"
        ) from None


def find_backup(directory: Path, folder: str = FOLDER) -> Path | None:
    """Find the copy of a run. That of a trial or a member lies within the copy of the whole."""
    directory = directory.absolute()
    homes = [directory, *directory.parents[:MAX_NESTING]]
    copies = (home / folder / directory.relative_to(home) for home in homes)
    return next((each for each in copies if each.is_dir()), None)


def find_original(directory: Path, segment: int) -> Path:
    """Find the oldest copy of a run that has this segment, which its release opens; without one, the run itself."""
    for copy in filter(None, (find_backup(directory, f"before-format-{number}") for number in STEPS)):
        with suppress(OSError, ValueError):
            if segment < len(json.loads((copy / "parts.json").read_bytes())):
                return copy
    return directory


def describe_migration(directory: Path, release: str) -> str:
    """Tell the user of a resumed run what changes, and where its original is."""
    text = f"Slipstream {release} has stored this run; it continues with today's arithmetic"
    if backup := find_backup(directory):
        text += f", and {backup} keeps it as it was"
    return text


def _is_outdated(directory: Path) -> bool:
    config = directory / "config.yaml"
    if config.is_file() and find_format(config.read_text("utf-8", "replace")) < FORMAT:
        return True
    ledger = directory / "budget.json"
    return ledger.is_file() and not re.match(rb'\{"format": %d\b' % FORMAT, ledger.read_bytes())


def _copy_durably(source: str, target: str) -> None:
    with open(source, "rb") as original, open(target, "wb") as file:
        shutil.copyfileobj(original, file)
        file.flush()
        os.fsync(file.fileno())
    shutil.copystat(source, target)
