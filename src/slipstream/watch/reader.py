"""Reads what a run writes while it trains: `metrics.jsonl` as lines or as columns, and its JSON files.

A file may be missing, and its last line may be incomplete.
"""

from __future__ import annotations

import json
import math
import os
import re
from array import array
from collections.abc import Iterator
from contextlib import suppress
from pathlib import Path

import numpy as np
from numpy.typing import NDArray

from slipstream.config.values import Json

Array = NDArray[np.float64]
SPARKLINE_SAMPLES = 64  # lines that are enough for a small curve
MAX_FULL_READ_BYTES = 2**18  # bytes up to which a file is read whole for it
MAX_ROWS = 2**15  # of `Metrics`, or nine hours of lines; each takes about 600 bytes
BLOCK_BYTES = 2**16
NUMBER = rb": ?(-?\d[\d.eE+-]*)"


class Metrics:
    """The numbers of each metric, NaN where a line lacks one.

    In a long run a row stands for several lines, and has the newest number of each metric among them.

    Attributes:
        worker_steps: environment steps of each worker.
        staleness: gradients by staleness.
        terms: names of metrics that are terms of the loss.
    """

    def __init__(self, path: Path) -> None:
        self.path = path
        self._forget()
        self.read_new_lines()

    def _forget(self) -> None:
        self.columns: dict[str, array[float]] = {"steps": array("d"), "elapsed": array("d")}
        self.read, self.end = 0, b""  # bytes read, and their last line
        self.wall = self.before = 0.0
        self.lines = 0
        self.lines_per_row = 1
        self.maxima: dict[str, float] = {}  # of all lines
        self.worker_steps: list[float] = []
        self.staleness: list[float] = []
        self.terms: list[str] = []

    def __len__(self) -> int:
        return len(self.columns["steps"])

    def __getitem__(self, name: str) -> Array:
        """Return one metric, all NaN if no line has it. `elapsed` is the training time over all segments."""
        column = self.columns.get(name)
        return np.full(len(self), np.nan) if column is None else np.array(column)

    def has(self, name: str) -> bool:
        """Whether a metric has a finite number anywhere."""
        return len(self.get_finite(name)) > 0

    def get_finite(self, name: str) -> Array:
        """The finite numbers of a metric."""
        values = self[name]
        return values[np.isfinite(values)]

    def get_last(self, name: str) -> float | None:
        """The newest finite number of a metric."""
        return float(self.get_finite(name)[-1]) if self.has(name) else None

    def get_max(self, name: str) -> float | None:
        """Return the maximum of a metric's finite values."""
        return self.maxima.get(name)

    def mean(self, name: str) -> float | None:
        """Return the mean of a metric's finite values."""
        return float(self.get_finite(name).mean()) if self.has(name) else None

    @property
    def speed(self) -> float | None:
        """Environment steps a second, over all segments of the run."""
        steps, elapsed = self.get_last("steps"), self.get_last("elapsed")
        return steps / elapsed if steps is not None and elapsed else None

    def read_new_lines(self) -> None:
        """Read the complete new lines; start again if a resumed run has truncated the file."""
        with suppress(OSError), self.path.open("rb") as file:
            file.seek(self.read - len(self.end))
            if file.read(len(self.end)) != self.end:
                self._forget()
                file.seek(0)
            for line in file:
                if not line.endswith(b"\n"):  # being written
                    break
                self.read, self.end = self.read + len(line), line
                self._add(parse_line(line))

    def _add(self, line: Json | None) -> None:
        if line is None:
            return
        wall = to_number(line.get("wall"))
        wall = self.wall if math.isnan(wall) else wall
        if wall < self.wall:  # a resumed run counts from 0
            self.before += self.wall
            self.wall = 0.0
        seconds, self.wall = wall - self.wall, wall
        count = len(self)
        for name in line.keys() - self.columns.keys():
            if not isinstance(line[name], list):
                self.columns[name] = array("d", [math.nan]) * count
        line["elapsed"] = self.before + wall
        self._add_numbers(line)
        _sum(self.worker_steps, line.get("worker_steps_per_second"), seconds)
        said = line.get("terms")
        self.terms += [t for t in said if isinstance(t, str) and t not in self.terms] if isinstance(said, list) else []
        _sum(self.staleness, line.get("staleness_histogram"), 1.0)

    def _add_numbers(self, line: Json) -> None:
        if self.lines == MAX_ROWS * self.lines_per_row:
            self._merge_rows()
        begins_row = self.lines % self.lines_per_row == 0
        self.lines += 1
        for name, column in self.columns.items():
            number = to_number(line.get(name))
            if begins_row:
                column.append(number)
            if math.isfinite(number):
                column[-1] = number
                if number > self.maxima.get(name, -math.inf):
                    self.maxima[name] = number

    def _merge_rows(self) -> None:
        self.lines_per_row *= 2
        for name in self.columns:
            earlier, later = self[name].reshape(-1, 2).T
            self.columns[name] = array("d", np.where(np.isfinite(later), later, earlier).tobytes())

    def list_rows(self, *names: str) -> list[Json]:
        """List the finite numbers of some metrics in each row."""
        rows = zip(*(self[name].tolist() for name in names), strict=True)
        return [{name: n for name, n in zip(names, row, strict=True) if math.isfinite(n)} for row in rows]


def _sum(total: list[float], values: object, weight: float) -> None:
    """Add a list of a line to a sum that grows with it."""
    if isinstance(values, list):
        total += [0.0] * (len(values) - len(total))
        for i, v in enumerate(values):
            total[i] += 0.0 if math.isnan(n := to_number(v)) else n * weight


def to_number(value: object) -> float:
    """A value of a line as a number, NaN if it is none."""
    return float(value) if isinstance(value, int | float) and not isinstance(value, bool) else math.nan


def parse_line(line: bytes) -> Json | None:
    """A line of metrics, or None if it is damaged or of another kind."""
    with suppress(ValueError):
        metrics = json.loads(line)
        if isinstance(metrics, dict) and not math.isnan(to_number(metrics.get("steps"))):
            return metrics
    return None


def sample_metrics(path: Path) -> list[Json]:
    """Read evenly spread lines of a metrics file, including the last, without reading all of a long file."""
    lines: list[Json | None] = []
    with suppress(OSError), path.open("rb") as file:
        size = os.fstat(file.fileno()).st_size
        if size <= MAX_FULL_READ_BYTES:
            lines = [parse_line(line) for line in file]
        else:
            for place in np.linspace(0, size - MAX_FULL_READ_BYTES // 8, SPARKLINE_SAMPLES).astype(int):
                file.seek(place)
                if place:
                    file.readline()  # the rest of one
                lines.append(parse_line(file.readline()))
            lines += [parse_line(line) for line in file]
    return [line for line in lines if line is not None]


def read_json(path: Path) -> Json:
    """A JSON object, or an empty one where there is none."""
    with suppress(OSError, ValueError):
        content = json.loads(path.read_text(encoding="utf-8"))
        return content if isinstance(content, dict) else {}
    return {}


def stream_metrics(directory: Path) -> Iterator[Json]:
    """Yield the intact lines of a run's metrics."""
    with suppress(OSError), (directory / "metrics.jsonl").open("rb") as file:
        yield from filter(None, map(parse_line, file))


def read_metrics(directory: Path) -> list[Json]:
    """Read all intact lines, each of which takes 7 kB of memory. This is only for a run that is known to be short."""
    return list(stream_metrics(directory))


def stream_numbers(directory: Path, *names: str) -> Iterator[list[float]]:
    """Yield some metrics of each line, NaN where it lacks one. This is ten times as fast as parsing the lines."""
    searches = [re.compile(re.escape(json.dumps(name).encode()) + NUMBER).search for name in names]
    with suppress(OSError), (directory / "metrics.jsonl").open("rb") as file:
        for line in file:
            if line.endswith((b"}\n", b"}\r\n", b"}")):
                yield [float(found[1]) if (found := search(line)) else math.nan for search in searches]


def stream_lines_backwards(path: Path) -> Iterator[tuple[int, bytes]]:
    """Yield a file's whole lines from the last to the first, each with the position of its end; raises OSError."""
    with path.open("rb") as file:
        start = file.seek(0, os.SEEK_END)
        lines: list[bytes] = []
        end = start
        while start:
            size = min(start, BLOCK_BYTES)
            start = file.seek(start - size)
            lines = (file.read(size) + b"".join(lines)).splitlines(keepends=True)
            while len(lines) > 1 or (lines and not start):  # the first may begin in the block before
                line = lines.pop()
                if line.endswith(b"\n"):
                    yield end, line
                end -= len(line)


def stream_metrics_backwards(directory: Path) -> Iterator[Json]:
    """Yield the intact lines of a run's metrics, the newest first."""
    with suppress(OSError):
        yield from filter(None, (parse_line(line) for _, line in stream_lines_backwards(directory / "metrics.jsonl")))


def read_last_metrics(directory: Path) -> Json:
    """Read the newest line of a run's metrics, or nothing."""
    return next(stream_metrics_backwards(directory), {})
