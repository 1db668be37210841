"""The lock of a run directory: one process trains in it at a time."""

from __future__ import annotations

import errno
import fcntl
import os
import signal
import threading
import time
from collections.abc import Iterator
from contextlib import contextmanager, suppress
from pathlib import Path

import psutil

from slipstream.errors import ConfigError

HANDLER = "handles SIGTERM"  # after the process id, for systems without /proc
QUIET_SECONDS = 60  # after which a run on a file system without locks counts as dead


def lock_file(fd: int, operation: int) -> bool:
    """Apply `flock`; returns False on a file system without it, as some of clusters are."""
    try:
        fcntl.flock(fd, operation)
    except OSError as error:
        if error.errno not in (errno.ENOSYS, errno.ENOLCK, errno.EOPNOTSUPP, 524):  # the last is Linux's ENOTSUPP
            raise
        return False
    return True


def _has_recent_writes(directory: Path) -> bool:
    files = (directory / name for name in (".lock", "metrics.jsonl", "budget.json"))
    return any(file.exists() and time.time() - file.stat().st_mtime < QUIET_SECONDS for file in files)


def release(fd: int) -> None:
    """End a claim."""
    with suppress(OSError):
        if not lock_file(fd, fcntl.LOCK_UN):
            os.ftruncate(fd, 0)
    os.close(fd)


def claim(directory: Path) -> int:
    """Hold a run directory until the descriptor returned is released: two processes in one would spoil it.

    Raises:
        ConfigError: another process holds it.
    """
    fd = os.open(directory / ".lock", os.O_RDWR | os.O_CREAT | os.O_CLOEXEC, 0o644)
    owner = os.read(fd, 32).decode(errors="replace").partition("\n")[0]
    try:
        busy = not lock_file(fd, fcntl.LOCK_EX | fcntl.LOCK_NB) and bool(owner) and _has_recent_writes(directory)
    except BlockingIOError:
        busy = True
    if busy:
        os.close(fd)
        ours = " (this one: close its agent, or stop its background run)" * (owner == str(os.getpid()))
        raise ConfigError(f"{directory}: process {owner} trains in it; stop that first{ours}")
    with suppress(OSError):  # a full disk
        os.ftruncate(fd, 0)
        os.pwrite(fd, f"{os.getpid()}\n".encode(), 0)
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
            os.pwrite(fd, f"{os.getpid()}\n{HANDLER}".encode(), 0)


def trainer(directory: Path) -> int | None:
    """The process that holds the run directory's lock, or None.

    The lock is inspected, never taken, as that would reject a run that starts at this moment.
    """
    file = directory / ".lock"
    with suppress(OSError, ValueError):
        pid = int(file.read_text(encoding="utf-8").partition("\n")[0])
        return pid if _holds(pid, file) else None
    return None


def handles_sigterm(directory: Path, pid: int) -> bool:
    """Whether the process that trains has a handler for SIGTERM: a run outside the main thread installs none."""
    with suppress(OSError):
        for line in Path(f"/proc/{pid}/status").read_text(encoding="utf-8").splitlines():
            if line.startswith("SigCgt:"):
                return bool(int(line.split()[1], 16) >> (signal.SIGTERM - 1) & 1)
    with suppress(OSError):
        return HANDLER in (directory / ".lock").read_text(encoding="utf-8")
    return False


def _holds(pid: int, file: Path) -> bool:
    """Whether a process holds the `flock` of a file; where the kernel does not tell, whether it has the file open."""
    if not Path("/proc/self/fdinfo").exists():
        with suppress(psutil.Error):
            return str(file.resolve()) in [f.path for f in psutil.Process(pid).open_files()]
        return False
    room, ours = Path(f"/proc/{pid}"), file.stat()
    for fd in (room / "fd").iterdir():
        with suppress(OSError):  # closed meanwhile
            if os.path.samestat(fd.stat(), ours) and "FLOCK" in (room / "fdinfo" / fd.name).read_text(encoding="utf-8"):
                return True
    return False
