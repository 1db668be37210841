"""Files whose paths the user chooses. An output replaces only an earlier output of its kind, which its mark shows."""

from __future__ import annotations

import mmap
import re
import zipfile
from contextlib import suppress
from pathlib import Path

from slipstream.errors import ConfigError

SIGNATURE = b"written by Slipstream"  # for formats whose contents do not show who wrote them


def check_output(option: str, file: Path, mark: bytes | None) -> None:
    """Raise ConfigError unless a file is missing, empty, or has the pattern `mark`. None: its kind has no mark."""
    if file.is_dir():
        raise ConfigError(f"{option}: {file} is a directory; name a file")
    if file.exists() and not _is_replaceable(file, mark):
        why = "exists" if mark is None else "is no earlier output of this kind"
        raise ConfigError(f"{option}: {file} {why}, so it is not overwritten; remove it, or choose another name")


def _is_replaceable(file: Path, mark: bytes | None) -> bool:
    if not file.is_file():  # a device or a pipe
        return False
    if not file.stat().st_size:
        return True
    if mark is None:
        return False
    with suppress(OSError), file.open("rb") as stream, mmap.mmap(stream.fileno(), 0, access=mmap.ACCESS_READ) as data:
        return re.search(mark, data, re.DOTALL) is not None
    return False


def sign_archive(file: Path) -> None:
    """Make `SIGNATURE` the comment of a zip or .npz archive."""
    with zipfile.ZipFile(file, "a") as archive:
        archive.comment = SIGNATURE
