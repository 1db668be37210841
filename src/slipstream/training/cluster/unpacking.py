"""Gives a node the user's project. A folder that it has already, as on a shared file system, is used where it is."""

from __future__ import annotations

import os
import shutil
import sys
from contextlib import suppress
from itertools import takewhile
from pathlib import Path
from zlib import crc32

from slipstream.errors import ConfigError
from slipstream.system.process_state import apply_process_state
from slipstream.training.cluster.project import PREFIX, Manifest, sample_file
from slipstream.training.cluster.relocation import Relocation
from slipstream.training.cluster.user_code import is_installation

CLOCK_SECONDS = 2.0  # by which the time of a file may lag


def unpack_project(manifest: Manifest, archive: Path, target: Path, node: str) -> Relocation:
    """Copy the folders that this node lacks from the extracted `archive` into `target`.

    Raises:
        ConfigError: a file that is too large to be shipped differs here.
    """
    for file, checksum in manifest.too_large.items():
        with suppress(OSError):
            if sample_file(Path(file)) != checksum and not _is_being_written(manifest, file):
                raise ConfigError(f"cluster: {file} differs on {node}, and is too large to be shipped; copy it there")
    absent = [folder for folder in manifest.listings if not os.path.isdir(folder)]
    differing = absent + list_differing_files(manifest) + _list_further_entries(manifest)
    roots = [root for root in manifest.roots if any(Path(file).is_relative_to(root) for file in differing)]
    roots = [root for root in roots if os.path.isdir(f"{archive / PREFIX}{root}")]
    for root in roots:
        shutil.copytree(f"{archive / PREFIX}{root}", f"{target}{root}", dirs_exist_ok=True)
    for file, shipped in manifest.files.items():
        with suppress(FileNotFoundError):
            os.chmod(f"{target}{file}", shipped.mode)
    for entry in filter(os.path.exists, sorted(manifest.left_out)):
        with suppress(OSError):
            Path(f"{target}{entry}").parent.mkdir(parents=True, exist_ok=True)
            os.symlink(entry, f"{target}{entry}")
    return Relocation({root: f"{target}{root}" for root in roots})


def require_large_files(manifest: Manifest, node: str) -> None:
    """Raise ConfigError if this node lacks a file that the run uses, and that is too large to be shipped."""
    if absent := [file for file in manifest.too_large if not Path(file).exists()]:
        raise ConfigError(
            f"cluster: {absent[0]} is too large to be shipped; copy it to the same path on {node}, or list it in "
            ".rayignore if the environment does not read it"
        )


def list_differing_files(manifest: Manifest) -> list[str]:
    """List the project's files that this machine lacks, or has in another version."""
    return [file for file in manifest.files if not _is_same_file(manifest, file)]


def _is_same_file(manifest: Manifest, file: str) -> bool:
    with suppress(OSError):
        return _is_being_written(manifest, file) or crc32(Path(file).read_bytes()) == manifest.files[file].checksum
    return False


def _is_being_written(manifest: Manifest, file: str) -> bool:
    """A log on a shared file system grows after it was packed."""
    return not file.endswith(".py") and _is_shared(manifest, file) and os.path.getmtime(file) >= manifest.packed_at


def _is_shared(manifest: Manifest, file: str) -> bool:
    with suppress(OSError):
        return os.stat(file).st_ino == manifest.inodes[file]
    return False


def _list_further_entries(manifest: Manifest) -> list[str]:
    """List what the user has deleted since this copy was made. A shared folder has gained its entries since."""
    further = []
    for folder, names in manifest.listings.items():
        with suppress(OSError):
            entries = [each for each in os.scandir(folder) if each.name not in names and each.name != "__pycache__"]
            further += [each.path for each in entries if each.stat().st_mtime < manifest.packed_at - CLOCK_SECONDS]
    return further


def enter_project(manifest: Manifest, relocation: Relocation) -> None:
    """Take the user's directory and settings, and import as the user's program does, before any copy of this node's."""
    state = dict(manifest.state)
    state["arguments"] = list(map(relocation.translate, state["arguments"]))
    if "script" in state:
        state["script"] = relocation.translate(state["script"])
    apply_process_state(state)  # each job takes them from this process
    with suppress(OSError):
        os.chdir(relocation.translate(manifest.directory))

    def is_packed(entry: str) -> bool:
        return any(map(Path(entry).is_relative_to, manifest.roots)) and not is_installation(Path(entry))

    first = map(relocation.translate, takewhile(is_packed, manifest.path))
    installed = [entry for entry in sys.path if is_installation(Path(entry).resolve())]
    later = map(relocation.translate, filter(is_packed, manifest.path))
    sys.path[:] = dict.fromkeys([*first, *installed, *later, *sys.path, *manifest.path])
