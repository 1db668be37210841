"""The lock of a run directory: one process trains in it at a time."""

from __future__ import annotations

import os
import signal
import threading
import time
from collections.abc import Iterator
from contextlib import contextmanager, suppress
from pathlib import Path

from slipstream.errors import ConfigError
from slipstream.migrations.backup import back_up_run
from slipstream.system.files import open_descriptor, restrict_private_directory, write_at
from slipstream.system.locks import holds_lock, lock_file, unlock_file
from slipstream.system.signals import has_handler

HANDLER = "handles SIGTERM"  # after the process id, for systems without /proc
QUIET_SECONDS = 60  # after which a run on a file system without locks counts as dead
_claimed: dict[int, Path] = {}  # by the descriptors of their locks


def _has_recent_writes(directory: Path) -> bool:
    files = (directory / name for name in (".lock", "metrics.jsonl", "budget.json"))
    return any(file.exists() and time.time() - file.stat().st_mtime < QUIET_SECONDS for file in files)


def release(fd: int) -> None:
    """End a claim."""
    if directory := _claimed.pop(fd, None):
        restrict_private_directory(directory)
    try:
        unlock_file(fd)
    except OSError:  # without locks, the owner's pid is the claim
        with suppress(OSError):
            os.ftruncate(fd, 0)
    os.close(fd)


def claim(directory: Path) -> int:
    """Hold a run directory until the descriptor returned is released: two processes in one would spoil it.

    Every command that writes into a run claims it first, so this also keeps a copy of what it may replace.

    Raises:
        ConfigError: another process holds it, or there is no room for that copy.
    """
    fd = open_descriptor(directory / ".lock")
    owner = os.read(fd, 32).decode(errors="replace").partition("\n")[0]
    busy = True
    for _ in range(3):  # on Windows, `find_trainer` holds the lock for a moment
        with suppress(BlockingIOError):
            busy = not lock_file(fd, wait=False) and bool(owner) and _has_recent_writes(directory)
            break
        time.sleep(0.01)
    if busy:
        os.close(fd)
        ours = " (this one: close its agent, or stop its background run)" if owner == str(os.getpid()) else ""
        raise ConfigError(f"{directory}: process {owner} trains in it; stop that first{ours}")
    with suppress(OSError):  # a full disk
        os.ftruncate(fd, 0)
        write_at(fd, f"{os.getpid()}\n".encode(), 0)
    try:
        back_up_run(directory)
    except BaseException:
        release(fd)
        raise
    _claimed[fd] = directory.absolute()
    return fd


@contextmanager
def hold_directory(directory: Path) -> Iterator[None]:
    """Hold the directory of several runs, whose owner stops them on SIGTERM; raises as `claim`."""
    fd = claim(directory)
    note_sigterm_handler(fd)
    try:
        yield
    finally:
        release(fd)


def note_sigterm_handler(fd: int) -> None:
    """Note in a claimed lock that SIGTERM ends the run cleanly, if the calling thread is the one that gets signals."""
    if threading.current_thread() is threading.main_thread():
        with suppress(OSError):
            write_at(fd, f"{os.getpid()}\n{HANDLER}".encode(), 0)


def find_trainer(directory: Path) -> int | None:
    """Return the process that holds the run directory's lock, or None."""
    file = directory / ".lock"
    with suppress(OSError, ValueError):
        pid = int(file.read_text(encoding="utf-8").partition("\n")[0])
        return pid if holds_lock(pid, file) else None
    return None


def handles_sigterm(directory: Path, pid: int) -> bool:
    """Whether the process that trains has a handler for SIGTERM: a run outside the main thread installs none."""
    if (known := has_handler(pid, signal.SIGTERM)) is not None:
        return known
    with suppress(OSError):
        return HANDLER in (directory / ".lock").read_text(encoding="utf-8")
    return False
