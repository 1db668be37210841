"""The warnings and notes that any process of a run writes to its log, for the terminal."""

from __future__ import annotations

import json
import re
from collections.abc import Iterator
from contextlib import suppress
from dataclasses import dataclass
from pathlib import Path

MAX_KINDS_SHOWN = 50  # kinds of warning that are shown; the log has all


@dataclass(frozen=True)
class LoggedWarning:
    """A line to show. An alarm is about the learning, and `is_of_resume` says that resuming the run has caused it."""

    text: str
    is_alarm: bool
    is_of_resume: bool
    is_note: bool = False


class Warnings:
    """Follows `log.jsonl` from its present end. Of warnings that differ only in their numbers the first is shown."""

    def __init__(self, log: Path, shown: set[str] | None = None) -> None:
        """`shown` is shared with the followers of other logs, whose warnings are then not repeated."""
        self.log, self.position = log, log.stat().st_size if log.exists() else 0
        self.shown = set() if shown is None else shown

    def poll(self) -> list[LoggedWarning]:
        """The warnings to show since the last call."""
        lines = []
        for line in self._read():
            with suppress(ValueError, KeyError):  # cut off by a full disk
                entry = json.loads(line)
                text = f"{entry.get('alarm', entry['level'])}: {entry['message']}"
                kind = re.sub(r"\d+", "", text)
                if (
                    entry["level"] in ("warning", "note")
                    and kind not in self.shown
                    and len(self.shown) < MAX_KINDS_SHOWN
                ):
                    self.shown.add(kind)
                    lines.append(LoggedWarning(text, "alarm" in entry, "of_resume" in entry, entry["level"] == "note"))
        return lines

    def _read(self) -> Iterator[bytes]:
        with suppress(OSError), self.log.open("rb") as file:
            file.seek(self.position)
            while (line := file.readline()).endswith(b"\n"):
                self.position += len(line)
                if b'"warning"' in line or b'"note"' in line:
                    yield line
