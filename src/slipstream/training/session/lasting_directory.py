"""Keeps runs out of the working directory of a Ray Job, which is a cache that Ray deletes."""

from __future__ import annotations

import os
import shutil
import socket
import sys
import tempfile
from contextlib import suppress
from pathlib import Path
from typing import TypeVar

from slipstream.errors import ConfigError
from slipstream.system.ray_job import CachedFolder, find_cached_folder

Place = TypeVar("Place", bound=str | os.PathLike[str])
SHARED = "name a folder on shared storage (--run, --out)"


def make_lasting(directory: Place) -> Place | Path:
    """Return the directory, or for one in Ray's cache its place in a lasting copy of the job's project.

    A link takes its place in the cache, so that the rest of the job finds the run by the name that it has given.
    """
    path = Path(os.path.realpath(Path(directory)))
    folder = find_cached_folder(path)
    if folder is None:
        is_link = find_cached_folder(os.path.abspath(Path(directory))) is not None  # whose target may not exist yet
        return path if is_link else directory
    kept = folder.translate(path)
    cause = "Ray deletes the working directory of a job"
    try:
        _copy_once(folder.cached, folder.kept)
        _copy_once(path, kept)
        _leave_link(path, kept, folder)
    except OSError as error:
        raise ConfigError(f"run: {cause}, and {kept} cannot be made ({error}); {SHARED}") from None
    place = f"{kept} on {socket.gethostname()}"
    print(f"{cause}, so the run is kept in {place}. If that node may be removed, {SHARED}", file=sys.stderr, flush=True)
    return kept


def _copy_once(folder: Path, copy: Path) -> None:
    """The copy appears whole, and an existing one is never changed: it may have been trained further."""
    if copy.exists() or not folder.is_dir():
        return
    copy.parent.mkdir(parents=True, exist_ok=True)
    with tempfile.TemporaryDirectory(prefix=".copying-", dir=copy.parent) as room:
        shutil.copytree(folder, Path(room, "copy"), symlinks=True, ignore=_list_unwanted)
        try:
            Path(room, "copy").rename(copy)
        except OSError:
            if not copy.exists():  # else another job was faster
                raise


def _list_unwanted(folder: str, names: list[str]) -> list[str]:
    """List the environment that `uv run` has made, and links to runs whose copy the user has deleted."""
    entries = [Path(folder, name) for name in names]
    return [entry.name for entry in entries if (entry / "pyvenv.cfg").exists() or not entry.exists()]


def _leave_link(path: Path, kept: Path, folder: CachedFolder) -> None:
    if path == folder.cached or Path.cwd().is_relative_to(path):
        return
    path.parent.mkdir(parents=True, exist_ok=True)
    if path.is_dir() and not path.is_symlink():  # an uploaded run, which would pass for the continued one
        path.rename(Path(tempfile.mkdtemp(prefix=".uploaded-", dir=path.parent), path.name))
    with suppress(FileExistsError):  # another job was faster
        path.symlink_to(kept)
