"""Packs the user's code and small data as the `working_dir` of Ray's `runtime_env`."""

from __future__ import annotations

import hashlib
import importlib
import io
import os
import sys
import tempfile
import time
import zipfile
from collections import deque
from collections.abc import Callable
from contextlib import suppress
from dataclasses import dataclass, field
from pathlib import Path
from typing import NamedTuple
from zlib import crc32

from slipstream.config.values import Json
from slipstream.training.cluster.user_code import OWN_FOLDER, list_package_folders

MAX_FILE_BYTES, MAX_BYTES, MAX_ENTRIES = 2**24, 2**26, 10_000
IGNORE_FILES = (".gitignore", ".rayignore")  # as in Ray
NO_PROJECT = ("pyvenv.cfg", "conda-meta", "parts.json", "attempts", "population.json")  # environments and runs
SAMPLE_BYTES = 2**20
PREFIX = "files"  # in the archive, before each absolute path
Ignore = Callable[[Path], bool]


class Shipped(NamedTuple):
    """A file of the archive."""

    checksum: int
    mode: int


@dataclass
class Manifest:
    """The contents of an archive, by their absolute paths on the user's machine.

    Attributes:
        roots: the packed folders, of which none contains another.
        left_out: their other files and folders.
        too_large: the `sample_file` of those that only their size has left out.
        inodes: of the files, by which a node knows a shared file system.
        listings: the names in each folder.
        directory, path: the working directory, and `sys.path`.
    """

    directory: str
    path: list[str]
    packed_at: float
    roots: list[str] = field(default_factory=list)
    files: dict[str, Shipped] = field(default_factory=dict)
    left_out: list[str] = field(default_factory=list)
    too_large: dict[str, int] = field(default_factory=dict)
    inodes: dict[str, int] = field(default_factory=dict)
    listings: dict[str, set[str]] = field(default_factory=dict)


class Project:
    """The files of some folders as they are now. Those nearest to a folder's top come first."""

    def __init__(self, folders: list[Path]) -> None:
        path = [os.path.realpath(entry) for entry in [*sys.path, *map(str, list_package_folders())]]
        self.manifest = Manifest(os.getcwd(), list(dict.fromkeys(path)), time.time())
        self.manifest.roots = [str(each) for each in folders if not set(each.parents) & set(folders)]
        self.folders = folders
        self.size = 0
        buffer = io.BytesIO()
        with zipfile.ZipFile(buffer, "w") as self.writer:
            self.writer.writestr(zipfile.ZipInfo("slipstream.txt"), "")  # Ray may unwrap a single folder
            self.waiting: deque[tuple[Path, list[Ignore]]] = deque((folder, []) for folder in folders)
            while self.waiting:
                self._add_folder(*self.waiting.popleft())
        self.archive = buffer.getvalue()

    def _add_folder(self, folder: Path, ignores: list[Ignore]) -> None:
        entries = []
        with suppress(OSError):
            entries = sorted(folder.iterdir())
        self.manifest.listings[str(folder)] = {entry.name for entry in entries}
        ignores = ignores + [_read_ignore_file(each) for each in entries if each.name in IGNORE_FILES]
        is_general = folder in (Path.home().resolve(), Path(tempfile.gettempdir()).resolve(), Path(folder.anchor))
        for entry in entries:
            if entry in self.folders or entry.name == "__pycache__":
                continue
            with suppress(OSError):  # it has vanished, or is not the user's
                is_code = entry.suffix == ".py" or (entry / "__init__.py").is_file()
                is_ignored = entry.name.startswith(".") or any(ignore(entry) for ignore in ignores)
                is_full = len(self.manifest.files) + len(self.manifest.left_out) + len(self.waiting) > MAX_ENTRIES
                if is_ignored or ((is_general or is_full) and not is_code):
                    self.manifest.left_out.append(str(entry))
                elif entry.is_file():
                    self._add_file(entry, is_code)
                elif _may_hold_project(entry):
                    self.waiting.append((entry, ignores))
                else:
                    self.manifest.left_out.append(str(entry))

    def _add_file(self, file: Path, is_code: bool) -> None:
        status = file.stat()
        self.manifest.inodes[str(file)] = status.st_ino
        if not is_code and status.st_size > min(MAX_FILE_BYTES, MAX_BYTES - self.size):
            self.manifest.left_out.append(str(file))
            self.manifest.too_large[str(file)] = sample_file(file)
            return
        data = file.read_bytes()
        self.size += len(data)
        self.manifest.files[str(file)] = Shipped(crc32(data), status.st_mode & 0o777)
        self.writer.writestr(zipfile.ZipInfo(f"{PREFIX}{file}"), data)

    def upload(self) -> Json:
        """Return the `runtime_env` of an actor. Ray forgets an archive some minutes after its last use."""
        if not self.manifest.files:
            return {}
        import ray

        uri = f"gcs://_ray_pkg_{hashlib.sha256(self.archive).hexdigest()[:32]}.zip"

        def store(archive: bytes) -> None:
            # The public API uploads only in `ray.init`, which the user or an earlier run may have called.
            packaging = importlib.import_module("ray._private.runtime_env.packaging")
            packaging.pin_runtime_env_uri(uri)
            if not packaging.package_exists(uri):
                packaging.upload_package_to_gcs(uri, archive)

        if ray.util.client.ray.is_connected():  # a client can pin nothing after `ray.init`
            ray.get(ray.remote(store).options(num_cpus=0).remote(self.archive))
        else:
            store(self.archive)
        return {"working_dir": uri}


def sample_file(file: Path) -> int:
    """Return a checksum of a large file's size, beginning and end."""
    size = file.stat().st_size
    with file.open("rb") as opened:
        beginning = opened.read(SAMPLE_BYTES)
        opened.seek(max(0, size - SAMPLE_BYTES))
        return crc32(beginning + opened.read(SAMPLE_BYTES) + str(size).encode())


def _may_hold_project(folder: Path) -> bool:
    if not folder.is_dir() or folder == OWN_FOLDER:
        return False
    is_loop = folder.is_symlink() and folder.resolve() in [parent.resolve() for parent in folder.parents]
    return not (is_loop or any((folder / name).exists() for name in NO_PROJECT))


def _read_ignore_file(file: Path) -> Ignore:
    spec = importlib.import_module("ray._private.thirdparty.pathspec").PathSpec
    patterns = spec.from_lines("gitwildmatch", file.read_text("utf-8-sig", "replace").splitlines())
    return lambda path: bool(patterns.match_file(path.relative_to(file.parent).as_posix() + "/" * path.is_dir()))
