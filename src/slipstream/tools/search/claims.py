"""Tracks the running trials of a search across processes. Each holds a file lock, which a kill releases too."""

from __future__ import annotations

from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path
from typing import IO

from slipstream.errors import ConfigError
from slipstream.system.locks import lock_file


class Claims:
    """The locks in a search's directory. They exclude threads as they do processes: each use opens its file."""

    def __init__(self, directory: Path) -> None:
        self.folder = directory / ".locks"
        self.folder.mkdir(parents=True, exist_ok=True)

    @contextmanager
    def hold_lock(self) -> Iterator[None]:
        """Hold the lock that keeps other processes from starting a trial."""
        with (self.folder / "search").open("ab") as file:
            if not lock_file(file.fileno()):
                raise ConfigError(f"out: the file system of {self.folder.parent} has no locks; choose another --out")
            yield

    def claim(self, trial: int) -> IO[bytes]:
        """Mark a trial as running until the returned file is closed."""
        file = (self.folder / str(trial)).open("ab")
        lock_file(file.fileno())
        return file

    def is_running(self, trial: int) -> bool:
        """Whether a living process has claimed a trial."""
        with (self.folder / str(trial)).open("ab") as file:
            try:
                lock_file(file.fileno(), shared=True, wait=False)
            except BlockingIOError:
                return True
        return False
