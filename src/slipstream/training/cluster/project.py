"""Packs the user's code, and the small data that it uses, into an archive for the nodes."""

from __future__ import annotations

import io
import os
import re
import sys
import tempfile
import time
import zipfile
from collections import deque
from collections.abc import Callable, Collection
from contextlib import suppress
from dataclasses import dataclass, field
from pathlib import Path
from typing import NamedTuple
from zlib import crc32

from slipstream.system.process_state import ProcessState, capture_process_state
from slipstream.training.cluster.ignore_rules import SWITCH, IgnoreRules
from slipstream.training.cluster.user_code import OWN_FOLDER, list_package_folders

MAX_FILE_BYTES, MAX_BYTES, MAX_ENTRIES = 2**24, 2**26, 10_000
NO_PROJECT = ("pyvenv.cfg", "conda-meta", "parts.json", "attempts", "population.json")  # environments and runs
SAMPLE_BYTES = 2**20
PREFIX = "files"  # in the archive, before each absolute path
MODULE_SUFFIXES = (".py", ".so")
NAMING_ADVICE = 'name it in the code of the environment, as in DATA = ["data/*.csv"], or in env_kwargs'
SelectData = Callable[[list[Path]], Collection[Path]]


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
        ignored: what holds the rule, for those that a rule has left out.
        unused: the data files that the run neither names nor was seen to read.
        too_large: the `sample_file` of the used ones that only their size has left out.
        inodes: of the files, by which a node knows a shared file system.
        listings: the names in each folder.
        directory, path: the working directory, and `sys.path`.
        state: the other settings of the user's process.
    """

    directory: str
    path: list[str]
    packed_at: float
    roots: list[str] = field(default_factory=list)
    files: dict[str, Shipped] = field(default_factory=dict)
    left_out: list[str] = field(default_factory=list)
    ignored: dict[str, str] = field(default_factory=dict)
    unused: list[str] = field(default_factory=list)
    too_large: dict[str, int] = field(default_factory=dict)
    inodes: dict[str, int] = field(default_factory=dict)
    listings: dict[str, set[str]] = field(default_factory=dict)
    state: ProcessState = field(default_factory=lambda: capture_process_state(is_local=False))

    def explain_ignored(self, error: str) -> str:
        """Return a node's error with a remedy, if it names a file or a module that was left out."""
        if file := next((file for file in self.unused if _is_named(Path(file), error)), None):
            cause = f"{file} was not shipped, as the run was not seen to use it"
            return f"{error.rstrip('.')}. {cause}: {NAMING_ADVICE}"
        entry = next((entry for entry in self.ignored if _is_named(Path(entry), error)), None)
        if entry is None:
            return error
        source = self.ignored[entry]
        remedy = "remove that rule"
        if not source.endswith(".rayignore"):
            remedy = f"set {SWITCH}=1, which ships all that .rayignore does not list (list your secrets there)"
        cause = f"{entry} was not shipped, as {source} lists it"
        return f"{error.rstrip('.')}. {cause}: copy it to the same path on every node, or {remedy}"


class Project:
    """The files of some folders as they are now. Those nearest to a folder's top come first."""

    def __init__(self, folders: list[Path], select_data: SelectData) -> None:
        """`select_data` chooses among the files that are no code, and that no rule has left out."""
        path = [os.path.realpath(entry) for entry in [*sys.path, *map(str, list_package_folders())]]
        self.manifest = Manifest(os.getcwd(), list(dict.fromkeys(path)), time.time())
        self.manifest.roots = [str(each) for each in folders if not set(each.parents) & set(folders)]
        self.folders = folders
        self.size = 0
        self.data: list[Path] = []
        self.rules = IgnoreRules([Path(root) for root in self.manifest.roots])
        self.waiting = deque(folder for folder in folders if not self._leave_out_ignored(folder))
        buffer = io.BytesIO()
        with zipfile.ZipFile(buffer, "w") as self.writer:
            while self.waiting:
                self._add_folder(self.waiting.popleft())
            self._add_data(set(select_data(self.data)))
        self.archive = buffer.getvalue()

    def _add_data(self, used: set[Path]) -> None:
        for file in self.data:
            if file in used:
                with suppress(OSError):
                    self._add_file(file, is_code=False)
            else:
                self.manifest.left_out.append(str(file))
                self.manifest.unused.append(str(file))

    def _leave_out_ignored(self, entry: Path) -> bool:
        """Leave out an entry if a rule ignores it, and tell whether one does."""
        if source := self.rules.find_source(entry):
            self.manifest.left_out.append(str(entry))
            self.manifest.ignored[str(entry)] = source
        return bool(source)

    def _add_folder(self, folder: Path) -> None:
        entries = []
        with suppress(OSError):
            entries = sorted(folder.iterdir())
        self.manifest.listings[str(folder)] = {entry.name for entry in entries}
        self.writer.mkdir(f"{PREFIX}{folder}")  # a simulator may write into an empty one
        is_general = folder in (Path.home().resolve(), Path(tempfile.gettempdir()).resolve(), Path(folder.anchor))
        for entry in entries:
            if entry in self.folders or entry.name == "__pycache__":
                continue
            with suppress(OSError):  # it has vanished, or is not the user's
                is_code = entry.suffix == ".py" or (entry / "__init__.py").is_file()
                seen = self.manifest.files, self.manifest.left_out, self.data, self.waiting
                is_full = sum(map(len, seen)) > MAX_ENTRIES
                if entry.name.startswith(".") or ((is_general or is_full) and not is_code):
                    self.manifest.left_out.append(str(entry))
                elif self._leave_out_ignored(entry):
                    continue
                elif entry.is_file() and entry.suffix in MODULE_SUFFIXES:
                    self._add_file(entry, is_code)
                elif entry.is_file():
                    self.data.append(entry)
                elif _may_hold_project(entry):
                    self.waiting.append(entry)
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


def _is_named(entry: Path, error: str) -> bool:
    """A name without a suffix, such as `data`, counts only in a path or in quotes."""
    before = r"(?<![\w.-])" if entry.suffix else r"""(?<=[/'"])"""
    if re.search(rf"{before}{re.escape(entry.name)}(?![\w-]|\.\w)", error):
        return True
    if not (missing := re.search(r"(?:No module named|cannot import name) '(?:\w+\.)*(\w+)", error)):
        return False
    modules = [entry, *entry.glob(f"{missing[1]}*")]
    return any(each.name.partition(".")[0] == missing[1] and each.suffix in ("", *MODULE_SUFFIXES) for each in modules)
