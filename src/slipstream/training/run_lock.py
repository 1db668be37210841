"""The lock of a run directory: one process trains in it at a time."""

from __future__ import annotations

import fcntl
import os
from contextlib import suppress
from pathlib import Path

import psutil

from slipstream.errors import ConfigError


def claim(directory: Path) -> int:
    """Hold a run directory until the descriptor returned is unlocked: two processes in one would spoil it.

    Raises:
        ConfigError: another process holds it.
    """
    fd = os.open(directory / ".lock", os.O_RDWR | os.O_CREAT | os.O_CLOEXEC, 0o644)
    try:
        fcntl.flock(fd, fcntl.LOCK_EX | fcntl.LOCK_NB)
    except BlockingIOError:
        owner = os.read(fd, 32).decode().strip()
        os.close(fd)
        raise ConfigError(f"{directory}: process {owner} trains in it; stop that first") from None
    with suppress(OSError):  # a full disk
        os.ftruncate(fd, 0)
        os.pwrite(fd, f"{os.getpid()}\n".encode(), 0)
    return fd


def trainer(directory: Path) -> int | None:
    """The process that trains in a run directory now: it holds the directory's lock. None if nobody does.

    The lock is looked at, never taken: a run that starts in this moment would be refused.
    """
    file = directory / ".lock"
    with suppress(OSError, ValueError):
        pid = int(file.read_text(encoding="utf-8"))
        return pid if _holds(pid, file) else None
    return None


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
