"""Files that several processes use at once: descriptors, writes by position, and atomic replacement."""

from __future__ import annotations

import os
import select
import sys
import time
from contextlib import suppress
from pathlib import Path

if sys.platform == "win32":
    import msvcrt

    from slipstream.system import windows

MAX_REPLACE_SECONDS = 3.0


def open_descriptor(path: str | Path, *, create: bool = True, append: bool = False) -> int:
    """Open a binary file to read and write, or to append whole records beside other processes."""
    if sys.platform == "win32":
        return windows.open_shared(os.fspath(path), create, append)
    return os.open(path, (os.O_WRONLY | os.O_APPEND if append else os.O_RDWR) | (os.O_CREAT if create else 0), 0o644)


def get_native_handle(fd: int) -> int:
    """Return a descriptor as the kernels take it; on Windows their C runtime may be another than Python's."""
    if sys.platform == "win32":
        return msvcrt.get_osfhandle(fd)
    return fd


def write_at(fd: int, data: bytes | memoryview, position: int) -> None:
    """Write all data at a position. Threads must not share the descriptor."""
    rest = memoryview(data)
    while rest:  # a nearly full disk takes a part without an error
        if sys.platform == "win32":
            os.lseek(fd, position, os.SEEK_SET)
            written = os.write(fd, rest)
        else:
            written = os.pwrite(fd, rest, position)
        rest, position = rest[written:], position + written


def replace_path(source: str | Path, target: str | Path) -> None:
    """Rename a file or directory atomically. Windows refuses while a reader or a virus scanner has it open."""
    if sys.platform == "win32":
        deadline = time.monotonic() + MAX_REPLACE_SECONDS
        while time.monotonic() < deadline:
            with suppress(PermissionError):
                return os.replace(source, target)
            time.sleep(0.01)
    os.replace(source, target)


def sync_directory(path: Path) -> None:
    """Make the names in a directory durable. Windows has no such call, and NTFS journals them."""
    if sys.platform != "win32":
        fd = os.open(path, os.O_RDONLY)
        try:
            os.fsync(fd)
        finally:
            os.close(fd)


def wait_for_pipe(fd: int, seconds: float) -> bool:
    """Tell whether a pipe has data, or is closed, within this time."""
    if sys.platform == "win32":
        deadline = time.monotonic() + seconds
        while not (readable := windows.is_pipe_readable(fd)) and time.monotonic() < deadline:
            time.sleep(0.005)
        return readable
    return bool(select.select([fd], [], [], seconds)[0])
