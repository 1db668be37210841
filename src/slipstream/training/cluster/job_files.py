"""The files that jobs write on a node, on their way into the same folder of the user's machine."""

from __future__ import annotations

from contextlib import suppress
from pathlib import Path

from slipstream.config.files import write_file

PATTERNS = ("log.jsonl", "workers/[!.]*", "bad/[!.]*", "*.item", "*.beat", "*.steps")
GROWING = (".txt", ".jsonl", ".steps")  # of these only the new part travels
Files = dict[str, bytes]  # by their paths in the folder


class FileReader:
    """Reads what is new in a folder."""

    def __init__(self, folder: Path) -> None:
        self.folder = folder
        self.offsets: dict[Path, int] = {}
        self.versions: dict[Path, tuple[int, int]] = {}

    def read_new(self) -> Files:
        """Return the changes since the last call."""
        files = {}
        for file in sorted(file for pattern in PATTERNS for file in self.folder.glob(pattern)):
            with suppress(OSError):
                status = file.stat()
                if self.versions.get(file) != (version := (status.st_mtime_ns, status.st_size)):
                    self.versions[file] = version
                    files[file.relative_to(self.folder).as_posix()] = self._read(file)
        return files

    def _read(self, file: Path) -> bytes:
        with file.open("rb") as opened:
            start = opened.seek(self.offsets.get(file, 0))
            data = opened.read()
        if file.suffix == ".jsonl":  # other processes append to its original
            data = data[: data.rfind(b"\n") + 1]
        if file.suffix in GROWING:
            self.offsets[file] = start + len(data)
        elif file.suffix in (".item", ".beat"):
            file.unlink()
        return data


def write_files(folder: Path, files: Files) -> None:
    """Write what a `FileReader` has read."""
    for name, data in files.items():
        file = folder / name
        with suppress(OSError):  # the run reports a full disk
            if file.parent != folder:
                file.parent.mkdir(exist_ok=True)
            if file.suffix not in GROWING:
                write_file(file, data, durable=False)
                continue
            with file.open("ab") as opened:
                opened.write(data)
