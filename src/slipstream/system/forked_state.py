"""Detaches a fork from all that it shares with its parent, so that nothing that it does reaches the parent.

| shared | in the fork |
| --- | --- |
| a file that is read | opened again, with an offset of its own; writing to it fails |
| a file, a pipe or a terminal that is only written | the null device, which also takes the unflushed buffers |
| a socket, a pipe that is read, a device | every use fails |
| shared memory, and the locks in it | a write ends the fork |
| handlers of signals, finalizers | removed |
"""

from __future__ import annotations

import ctypes
import gc
import mmap
import os
import signal
import stat
import sys
import weakref
from contextlib import suppress
from pathlib import Path

DESCRIPTORS = Path("/proc/self/fd")


def can_detach() -> bool:
    """Tell whether a fork can be detached.

    It would believe that it holds the record locks of its parent, and so might roll back a transaction of SQLite.
    """
    if sys.platform != "linux" or not DESCRIPTORS.is_dir():
        return False
    for descriptor in os.listdir(DESCRIPTORS):
        with suppress(OSError):  # that of the listing itself is closed
            locks = Path("/proc/self/fdinfo", descriptor).read_text(encoding="ascii", errors="replace")
            if "POSIX" in locks or "OFDLCK" in locks:
                return False
    return True


def detach_from_parent(kept: int) -> None:
    """Detach this fork, except for one descriptor; raises OSError where that fails."""
    assert sys.platform == "linux"
    import resource

    for number in signal.valid_signals():
        if callable(signal.getsignal(number)):
            signal.signal(number, signal.SIG_DFL)
    gc.freeze()
    weakref.finalize._registry.clear()  # type: ignore[attr-defined]  # one would delete a temporary directory
    resource.setrlimit(resource.RLIMIT_CORE, (0, 0))
    for descriptor in set(map(int, os.listdir(DESCRIPTORS))) - {kept}:
        if (DESCRIPTORS / str(descriptor)).is_symlink():  # else it was that of the listing
            substitute = _open_substitute(descriptor)
            os.dup2(substitute, descriptor, inheritable=os.get_inheritable(descriptor))
            os.close(substitute)
    _protect_shared_memory()


def _open_substitute(descriptor: int) -> int:
    assert sys.platform == "linux"
    import fcntl

    flags = fcntl.fcntl(descriptor, fcntl.F_GETFL)
    mode = os.fstat(descriptor).st_mode
    if descriptor < 3 or flags & os.O_ACCMODE == os.O_WRONLY:
        return os.open(os.devnull, os.O_RDWR)
    if flags & vars(os)["O_PATH"] or not (stat.S_ISREG(mode) or stat.S_ISDIR(mode)):
        return os.open(os.devnull, vars(os)["O_PATH"])
    substitute = os.open(DESCRIPTORS / str(descriptor), os.O_RDONLY)
    os.lseek(substitute, os.lseek(descriptor, 0, os.SEEK_CUR), os.SEEK_SET)
    return substitute


def _protect_shared_memory() -> None:
    assert sys.platform == "linux"
    protect = ctypes.CDLL(None, use_errno=True).mprotect
    protect.argtypes = ctypes.c_void_p, ctypes.c_size_t, ctypes.c_int
    for line in Path("/proc/self/maps").read_bytes().splitlines():
        addresses, permissions = line.split()[:2]
        if permissions[1:2] + permissions[3:] == b"ws":
            start, end = (int(address, 16) for address in addresses.split(b"-"))
            if protect(start, end - start, mmap.PROT_READ):
                raise OSError(ctypes.get_errno(), "shared memory cannot be protected")
