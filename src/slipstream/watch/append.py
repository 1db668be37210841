"""A file that grows by whole records, for one writer: where there is no room for one, no half stays behind."""

from __future__ import annotations

import errno
import os
from pathlib import Path

from slipstream.system.files import open_descriptor


class Appender:
    """Appends records to a file, each completely or not at all."""

    def __init__(self, path: Path) -> None:
        self.path, self.fd = path, open_descriptor(path, append=True)

    def add(self, record: bytes) -> None:
        """Append a record.

        Raises:
            OSError: such as a full disk; the file is as it was.
        """
        size, written = os.fstat(self.fd).st_size, 0
        try:
            written = os.write(self.fd, record)
        finally:
            if written < len(record):
                os.truncate(self.path, size)
        if written < len(record):
            raise OSError(errno.ENOSPC, os.strerror(errno.ENOSPC))

    def close(self) -> None:
        """Close the file."""
        os.close(self.fd)
