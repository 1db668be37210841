"""Writes the same metrics to `metrics.jsonl`, TensorBoard and the trackers."""

from __future__ import annotations

import json
import math
import os
import time
from contextlib import suppress
from pathlib import Path
from typing import Any

import numpy as np

from slipstream.config.options import Watch
from slipstream.config.values import Json
from slipstream.store.counters import Counter
from slipstream.store.layout import Snapshot, Word
from slipstream.store.parameters import Store
from slipstream.watch.append import Appender
from slipstream.watch.log import Log
from slipstream.watch.reader import parse_line, stream_lines_backwards
from slipstream.watch.trackers import FLUSH_SECONDS, INTERRUPTED_FLUSH_SECONDS, Outcome, Trackers


class Writer:
    """The metrics writer of a run. A full disk loses points, not the run."""

    def __init__(self, directory: Path, options: Watch, pieces: list[Any], first_step: int | None, log: Log) -> None:
        """`pieces`: name, shape and offset of each parameter; `first_step`: where a resumed run continues."""
        self.directory, self.options, self.pieces, self.first_step = directory, options, pieces, first_step
        self.events: Any = None
        if first_step is not None:
            _cut(directory / "metrics.jsonl", first_step)
        self.metrics = Appender(directory / "metrics.jsonl")
        self.trackers = Trackers(directory, options, log)
        self.next_histograms = 0.0
        self.histogram_steps = -1
        self.last = -1 if first_step is None else first_step - 1

    def accepts(self, metrics: Json) -> bool:
        """Whether metrics get a line: they need new steps, or an evaluation, which may follow the last step."""
        new: int = metrics["steps"] - self.last
        return new > 0 or (new == 0 and not metrics.keys().isdisjoint(("evaluation_return", "match_lead")))

    def write(self, metrics: Json, store: Store) -> None:
        """Write one line, one point of each curve, and the histograms if they are due."""
        if not self.accepts(metrics):
            return
        self.last = metrics["steps"]
        clean = {k: None if isinstance(v, float) and not math.isfinite(v) else v for k, v in metrics.items()}
        with suppress(OSError):
            self.metrics.add((json.dumps(clean) + "\n").encode())
        if not self.options.tensorboard:
            return
        with suppress(OSError):
            if self.events is None:
                from slipstream.watch.tensorboard import Events

                self.events = Events(self.directory, self.first_step)
            self.events.write_scalars(metrics)
            every = self.options.histograms_every
            if every and time.monotonic() >= self.next_histograms:
                self.next_histograms = time.monotonic() + every
                # A gradient that is still asked for could be written while it is read.
                self._write_histograms(store, has_gradient=not store.control[Word.SAMPLE_WANTED])
            if every:  # at every poll, so that the next histograms have a recent gradient
                store.control[Word.SAMPLE_WANTED] = 1

    def write_last_histograms(self, store: Store) -> None:
        """Write the histograms of the trained weights, once the workers have stopped."""
        if self.events is not None and self.options.histograms_every and self.histogram_steps < self.last:
            with suppress(OSError):
                self._write_histograms(store, has_gradient=True)

    def _write_histograms(self, store: Store, has_gradient: bool) -> None:
        steps = self.histogram_steps = self.last
        snapshot = Snapshot(np.zeros(store.layout.weights, np.float32), store.layout.moments)
        store.read(snapshot)
        gradient = store.gradients[-1] if has_gradient and store.gradients[-1].any() else None
        for name, shape, offset in self.pieces:
            name = name.removeprefix("network.")  # the user's own names
            span = slice(offset, offset + int(np.prod(shape)))
            self.events.write_histogram(f"weights/{name}", steps, snapshot.weights[span])
            if gradient is not None:
                self.events.write_histogram(f"gradients/{name}", steps, gradient[span])
        self.events.write_counts("asynchrony/staleness", steps, store.rows[:, Counter.HISTOGRAM :].sum(0))

    def close(self, hurry: bool, outcome: Outcome = "finished") -> None:
        """Close the files. `hurry`: the user waits, trackers get little time for the rest."""
        self.metrics.close()
        if self.events is not None:
            with suppress(OSError):
                self.events.close()
        self.trackers.close(INTERRUPTED_FLUSH_SECONDS if hurry else FLUSH_SECONDS, outcome)


def _cut(file: Path, first_step: int) -> None:
    """Forget the lines after a checkpoint that a resumed run continues from: it will do those steps again."""
    with suppress(OSError):
        lines = ((end, parse_line(line)) for end, line in stream_lines_backwards(file))
        kept = next((end for end, metrics in lines if metrics and metrics["steps"] < first_step), 0)
        os.truncate(file, kept)
