"""File locks, which belong to one open descriptor and which the system releases when their holder dies."""

from __future__ import annotations

import errno
import os
import sys
import threading
import weakref
from contextlib import suppress
from pathlib import Path

from slipstream.system.files import open_descriptor
from slipstream.system.processes import call_after_fork

if sys.platform == "win32":
    from slipstream.system import windows
else:
    import fcntl

UNSUPPORTED = (errno.ENOSYS, errno.ENOLCK, errno.EOPNOTSUPP, 524)  # the last is Linux's ENOTSUPP


def lock_file(fd: int, *, shared: bool = False, wait: bool = True) -> bool:
    """Lock a file; return False on a file system without locks, as some of clusters are.

    Raises:
        BlockingIOError: without `wait`, another descriptor holds the lock.
    """
    try:
        if sys.platform == "win32":
            windows.lock_file(fd, shared, wait)
        else:
            fcntl.flock(fd, (fcntl.LOCK_SH if shared else fcntl.LOCK_EX) | (0 if wait else fcntl.LOCK_NB))
    except OSError as error:
        if error.errno not in UNSUPPORTED:
            raise
        return False
    return True


def unlock_file(fd: int) -> None:
    """Release a lock; raise OSError on a file system without locks."""
    if sys.platform == "win32":
        windows.unlock_file(fd)
    else:
        fcntl.flock(fd, fcntl.LOCK_UN)


def holds_lock(pid: int, file: Path) -> bool:
    """Tell whether a process holds the lock of a file; on macOS, whether it has the file open."""
    import psutil

    if sys.platform == "win32":  # only an attempt tells; see `run_lock.claim`
        with file.open("rb") as opened, suppress(BlockingIOError):
            lock_file(opened.fileno(), shared=True, wait=False)
            unlock_file(opened.fileno())
            return False
        return psutil.pid_exists(pid)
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


class Lock:
    """The lock of a file, through a descriptor of this handle alone.

    A lock belongs to the open file description: a descriptor inherited over fork would exclude no one. So each
    handle opens its own, refuses to be used by another process, and is closed in forked children. Threads that share
    one handle are kept apart by a mutex besides.
    """

    def __init__(self, path: str) -> None:
        self.fd = open_descriptor(path, create=False)
        self.pid = os.getpid()
        self.mutex = threading.Lock()
        _locks.add(self)

    def acquire(self) -> None:
        """Block until the lock is ours.

        Raises:
            RuntimeError: this handle was opened by another process.
        """
        if os.getpid() != self.pid:
            raise RuntimeError(f"store opened by process {self.pid}, used in {os.getpid()}: open it there too")
        self.mutex.acquire()
        try:
            if not lock_file(self.fd):
                raise OSError(errno.ENOLCK, "the file system of the parameter store has no locks; set TMPDIR")
        except BaseException:  # a signal handler that raises
            self.mutex.release()
            raise

    def release(self) -> None:
        """Release the lock."""
        unlock_file(self.fd)
        self.mutex.release()

    def close(self) -> None:
        """Close the descriptor, which also releases the lock."""
        if self.fd >= 0:
            os.close(self.fd)
            self.fd = -1


_locks: weakref.WeakSet[Lock] = weakref.WeakSet()


def _drop_inherited_locks() -> None:
    for lock in list(_locks):
        with suppress(OSError):
            lock.close()


call_after_fork(_drop_inherited_locks)
