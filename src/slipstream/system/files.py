"""Files that several processes of one user share: descriptors, modes, writes by position, and atomic replacement."""

from __future__ import annotations

import os
import select
import shutil
import stat
import sys
import time
from collections.abc import Callable
from contextlib import suppress
from pathlib import Path

if sys.platform == "win32":
    import msvcrt

    from slipstream.system import windows

MAX_RETRY_SECONDS = 3.0
OF_OTHERS = stat.S_IRWXG | stat.S_IRWXO


def open_privately(path: str | Path, flags: int) -> int:
    """Open a file that, if it is new, only its owner may read; an `opener` for `open`."""
    return os.open(path, flags, 0o600)


def make_private_directory(path: Path, exist_ok: bool = True) -> None:
    """Make a directory that only its owner may enter. One that is in use for other things keeps its mode."""
    try:
        path.mkdir(0o700, parents=True)
    except FileExistsError:
        if not (exist_ok and path.is_dir()):
            raise
        if not (any(path.iterdir()) or path.samefile(Path.cwd())):
            _restrict_entry(path)


def restrict_tree(directory: Path) -> None:
    """Take all rights to a directory and its contents from other users."""
    _restrict_entry(directory)
    for place, folders, files in os.walk(directory):
        for name in folders + files:
            _restrict_entry(Path(place, name))


def restrict_private_directory(directory: Path) -> None:
    """Give all that libraries and simulators have written into a private directory its mode, which copies keep."""
    with suppress(OSError):
        if not directory.stat().st_mode & OF_OTHERS and not Path.cwd().is_relative_to(directory.resolve()):
            restrict_tree(directory)


def _restrict_entry(path: Path) -> None:
    with suppress(OSError):  # it has vanished, or a network share has no modes
        mode = path.lstat().st_mode
        if mode & OF_OTHERS and not stat.S_ISLNK(mode):
            path.chmod(stat.S_IMODE(mode) & ~OF_OTHERS)


def open_descriptor(path: str | Path, *, create: bool = True, append: bool = False) -> int:
    """Open a binary file to read and write, or to append whole records beside other processes."""
    if sys.platform == "win32":
        return windows.open_shared(os.fspath(path), create, append)
    flags = os.O_WRONLY | os.O_APPEND if append else os.O_RDWR
    if create:
        flags |= os.O_CREAT
    return open_privately(path, flags)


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
    """Rename a file or directory atomically."""
    _retry_while_open(lambda: os.replace(source, target))


def remove_file(path: Path) -> None:
    """Remove a file, if it exists, that another process may have open."""
    _retry_while_open(lambda: path.unlink(missing_ok=True))


def _retry_while_open(operation: Callable[[], None]) -> None:
    """Run a file operation, which Windows refuses while another process, such as a virus scanner, has the file open."""
    if sys.platform == "win32":
        deadline = time.monotonic() + MAX_RETRY_SECONDS
        while time.monotonic() < deadline:
            with suppress(PermissionError):
                return operation()
            time.sleep(0.01)
    operation()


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


def copy_tree(
    source: Path,
    target: Path,
    copy_file: Callable[[Path, Path], object] = shutil.copyfile,
    ignored: tuple[str, ...] = (),
) -> None:
    """Copy a file or a directory without modes and times, which a network share may refuse to set.

    `ignored` are patterns of names.
    """
    if not source.is_dir():
        copy_file(source, target)
        return
    target.mkdir(0o700, parents=True, exist_ok=True)
    for path in source.iterdir():
        if not any(map(path.match, ignored)):
            copy_tree(path, target / path.name, copy_file, ignored)
