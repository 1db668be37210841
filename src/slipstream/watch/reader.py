"""Reads what a run writes while it trains: `metrics.jsonl` as lines or as columns, and its JSON files.

A file may be missing, and its last line may be incomplete.
"""

from __future__ import annotations

import json
import math
import os
from array import array
from contextlib import suppress
from pathlib import Path

import numpy as np
from numpy.typing import NDArray

from slipstream.config.values import Json

Array = NDArray[np.float64]
SPARKLINE_SAMPLES = 64  # lines that are enough for a small curve
MAX_FULL_READ_BYTES = 2**18  # bytes up to which a file is read whole for it


class Metrics:
    """The numbers of each metric, NaN where a line lacks one.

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
        return float(self.get_finite(name).max()) if self.has(name) else None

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
        for name, column in self.columns.items():
            column.append(to_number(line.get(name)))
        _sum(self.worker_steps, line.get("worker_steps_per_second"), seconds)
        said = line.get("terms")
        self.terms += [t for t in said if isinstance(t, str) and t not in self.terms] if isinstance(said, list) else []
        _sum(self.staleness, line.get("staleness_histogram"), 1.0)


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


def read_metrics(directory: Path) -> list[Json]:
    """Read the intact lines of a run's metrics."""
    with suppress(OSError), (directory / "metrics.jsonl").open("rb") as file:
        return [metrics for metrics in map(parse_line, file) if metrics is not None]
    return []
