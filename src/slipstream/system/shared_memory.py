"""Memory that the processes of a run share: files, mapped by all of them."""

from __future__ import annotations

import errno
import mmap
import os
import re
import shutil
import sys
import tempfile
from contextlib import suppress
from pathlib import Path

from slipstream.errors import ConfigError
from slipstream.system.files import open_descriptor, write_at

if sys.platform == "win32":
    from slipstream.system import windows

NAME = re.compile(r"slipstream-(\d{1,9})-\w{8}\.segment")  # with the id of the process that made it
WRITE_BLOCK_BYTES = 2**22  # bytes written at a time


def allocate(fd: int, size: int) -> None:
    """Give an empty file `size` bytes of storage: a write to a mapped hole on a full disk would kill the process.

    Raises:
        OSError: there is not enough space.
    """
    if sys.platform == "linux" and hasattr(os, "posix_fallocate"):
        try:
            os.posix_fallocate(fd, 0, size)
            return
        except OSError as e:
            if e.errno not in (errno.EOPNOTSUPP, errno.EINVAL):  # a file system without it, such as ZFS
                raise
    if sys.platform == "win32":  # NTFS has no holes unless it is asked for them
        os.ftruncate(fd, size)
        return
    zeros = memoryview(bytes(min(size, WRITE_BLOCK_BYTES)))
    for position in range(0, size, WRITE_BLOCK_BYTES):
        write_at(fd, zeros[: size - position], position)


def list_segment_directories() -> list[str]:
    """The directories for segments that this system has, the fastest first."""
    if sys.platform == "win32":
        return [tempfile.gettempdir()]
    return [place for place in ("/dev/shm", os.environ.get("TMPDIR") or "/tmp") if os.path.isdir(place)]


class Segment:
    """Memory for a store, or for replay: a file in /dev/shm, or elsewhere where that is too small.

    On Linux it has no name after `create`: workers open it as `/proc/<pid>/fd/<n>` of the process that
    made it, so no crash leaves anything behind. Windows deletes it with its last handle. On macOS the next run
    removes what a killed one left (`sweep`).
    """

    def __init__(self, fd: int, path: str, place: str, name: str | None) -> None:
        self.fd, self.path, self.place, self.name = fd, path, place, name

    @classmethod
    def reserve(cls, size: int, place: str, nameless: bool | None = None) -> Segment:
        """Reserve `size` bytes in `place`: really, so that no later write finds the disk full, which would be fatal.

        Raises:
            OSError: there is no room, or no such place.
        """
        free = shutil.disk_usage(place).free
        if free < size:
            raise OSError(f"{free / 2**20:.0f} MiB free")
        fd, name = tempfile.mkstemp(".segment", f"slipstream-{os.getpid()}-", place)
        try:
            if sys.platform == "win32":
                windows.set_attributes(name, windows.ATTRIBUTE_TEMPORARY)  # it stays in the cache while there is RAM
            allocate(fd, size)
        except BaseException:  # interrupted, too: a large file takes time where the system has to write it
            os.close(fd)
            os.unlink(name)
            raise
        if sys.platform == "win32":
            os.close(fd)
            return cls(os.open(name, os.O_RDWR | os.O_TEMPORARY), name, place, None)
        if os.path.isdir("/proc/self/fd") if nameless is None else nameless:
            os.unlink(name)
            return cls(fd, f"/proc/{os.getpid()}/fd/{fd}", place, None)
        return cls(fd, name, place, name)

    @classmethod
    def create(cls, size: int, places: list[str], nameless: bool | None = None) -> Segment:
        """Reserve `size` bytes in the first of `places` that has room.

        Raises:
            ConfigError: none has; says how much is needed and how much is free.
        """
        refused = []
        for place in places:
            try:
                return cls.reserve(size, place, nameless)
            except OSError as e:
                refused.append(f"{place}: {e.strerror or e}")
        raise ConfigError(
            f"no room for {size / 2**20:.1f} MiB of shared memory ({'; '.join(refused)}). Enlarge /dev/shm "
            "(docker: --shm-size=1g) or set TMPDIR to a directory with room"
        )

    def close(self) -> None:
        """Release the segment. The system frees its memory after the last process has done so."""
        os.close(self.fd)
        if self.name is not None:
            with suppress(FileNotFoundError):
                os.unlink(self.name)


def sweep(*places: str) -> list[str]:
    """Remove the segments in these directories whose process is gone; returns their paths."""
    import psutil

    gone = []
    for file in (file for place in places for file in Path(place).glob("slipstream-*.segment")):
        if (name := NAME.fullmatch(file.name)) and not psutil.pid_exists(int(name[1])):
            with suppress(OSError):
                file.unlink()
                gone.append(str(file))
    return gone


def map_file(path: str, scattered: bool = False) -> mmap.mmap:
    """Map a whole file. `scattered` announces random access, which disables read-ahead."""
    with open(open_descriptor(path, create=False), "r+b") as file:
        memory = mmap.mmap(file.fileno(), 0)
    if scattered and hasattr(mmap, "MADV_RANDOM"):
        memory.madvise(mmap.MADV_RANDOM)
    return memory
