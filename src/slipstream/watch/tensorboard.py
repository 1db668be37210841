"""TensorBoard events: one writer a run, x is always global environment steps.

TensorBoard's own writer hands events to a thread, which keeps them back for two minutes and dies with a
traceback when the disk is full; here each look is written at once, whole or not at all.
"""

from __future__ import annotations

import io
import os
import socket
import time
from pathlib import Path
from typing import Any

import numpy as np
from numpy.typing import NDArray

from slipstream.config.values import Json
from slipstream.rollout import Array
from slipstream.watch.append import Appender
from slipstream.watch.usage import CARD_MEMORY

TAGS = {
    "return_interval": "episode/return",
    "return": "episode/return_window",
    "reward_per_step": "episode/reward_per_step",
    "length_interval": "episode/length",
    "success_rate": "episode/success_rate",
    "loss": "loss/total",
    "policy_loss": "loss/policy",
    "value_loss": "loss/value",
    "entropy": "loss/entropy",
    "explained_variance": "loss/explained_variance",
    "gradient_norm": "gradient/norm",
    "gradient_norm_clipped": "gradient/norm_clipped",
    "clipped_share": "gradient/clipped_share",
    "learning_rate": "schedule/learning_rate",
    "staleness_mean": "asynchrony/staleness_mean",
    "staleness_p99": "asynchrony/staleness_p99",
    "wait_share": "asynchrony/wait_share",
    "reads_overlapped_share": "asynchrony/reads_overlapped_share",
    "steps_per_second": "speed/steps_per_second",
    "updates_per_second": "speed/updates_per_second",
    "bytes_per_second": "speed/bytes_per_second",
    "environment_share": "speed/environment_share",
    "memory_mib": "machine/memory_mib",
    "mapped_files_mib": "machine/mapped_files_mib",
    "memory_workers_mib": "machine/memory_workers_mib",
    "memory_parent_mib": "machine/memory_parent_mib",
    "cores_busy": "machine/cores_busy",
    "disk_read_per_second": "machine/disk_read_per_second",
    "disk_written_per_second": "machine/disk_written_per_second",
}
OF_WORKERS = {  # lists with a number for each worker
    "worker_steps_per_second": "workers/{}_steps_per_second",
    "worker_cores": "workers/{}_cores",
    "worker_returns": "workers/{}_return",
    "worker_losses": "workers/{}_loss",
}
SOME_TAGS = {  # where there is a learner or server, a GPU, a target network, replay, evaluations, a pool
    "memory_learner_mib": "machine/memory_learner_mib",
    "memory_server_mib": "machine/memory_server_mib",
    "learner_cores": "machine/learner_cores",
    "server_cores": "machine/server_cores",
    "inference_batch_mean": "inference/batch_mean",
    "inference_queue_seconds": "inference/queue_seconds",
    "inference_busy_share": "inference/busy_share",
    "gpu_acting_share": "machine/gpu_acting_share",
    "gpu_learning_share": "machine/gpu_learning_share",
    "gpu_busy_share": "machine/gpu_busy_share",
    "gpu_memory_mib": "machine/gpu_memory_mib",
    "policy_lag_mean": "asynchrony/policy_lag_mean",
    "target_age": "asynchrony/target_age",
    "replay_size": "replay/size",
    "sample_age_mean": "replay/sample_age_mean",
    "samples_per_second": "replay/samples_per_second",
    "samples_per_insert": "replay/samples_per_insert",
    "evaluation_return": "evaluation/return",
    "evaluation_success_rate": "evaluation/success_rate",
    "match_lead": "matches/lead",
    "rating": "pool/rating",
    "pool_score": "pool/score",
    "pool_size": "pool/size",
}
EACH = {  # one for each anchor, each agent, each number that environments say of themselves
    "match_score_": "matches/score_",
    "pool_score_": "pool/score_",
    "return_of_": "episode/return_of_",
    "metric_": "metrics/",
    "info_": "environment/",
}
RESULTS = ("episode/", "evaluation/", "matches/", "pool/", "metrics/")  # a value of 0 is a finding here


def select_scalars(metrics: Json) -> dict[str, float]:
    """Return the finite scalars among the metrics, by their TensorBoard tags."""
    values = {tag: metrics[name] for name, tag in {**TAGS, **SOME_TAGS}.items() if name in metrics}
    values |= {f"loss/{name}": metrics[name] for name in metrics.get("terms", ()) if name not in TAGS}
    values |= {f"machine/{name}": metrics[name] for name in metrics if CARD_MEMORY.fullmatch(name)}
    for name, tag in OF_WORKERS.items():
        values |= {tag.format(w): v for w, v in enumerate(metrics.get(name, ())) if v is not None}
    for prefix, tag in EACH.items():
        values |= {tag + k.removeprefix(prefix): v for k, v in metrics.items() if k.startswith(prefix)}
    return {tag: float(v) for tag, v in values.items() if v is not None and np.isfinite(v)}


class Events:
    """Writes scalars and histograms; a resumed run continues the curves after its first step."""

    def __init__(self, directory: Path, purge_step: int | None) -> None:
        """Open `directory/tensorboard`. Points at or after `purge_step` of an earlier part are hidden."""
        from tensorboard.compat.proto.event_pb2 import Event, SessionLog
        from tensorboard.compat.proto.summary_pb2 import HistogramProto, Summary
        from tensorboard.summary.writer.record_writer import RecordWriter

        self.Event, self.Summary, self.Histogram = Event, Summary, HistogramProto
        self.RecordWriter = RecordWriter
        room = directory / "tensorboard"
        room.mkdir(exist_ok=True)
        # the names sort in the order of the parts of a run
        path = room / f"events.out.tfevents.{time.time():017.6f}.{socket.gethostname()}.{os.getpid()}"
        self.file = Appender(path)
        self.drawn: set[str] = set()  # tags that have had a value other than 0
        self.zero_steps: dict[str, tuple[int, int]] = {}  # of the other tags: their first and their last step
        self._add(Event(wall_time=time.time(), file_version="brain.Event:2"))
        if purge_step is not None:
            start = SessionLog(status=SessionLog.START)
            self._add(Event(wall_time=time.time(), step=purge_step, session_log=start))

    def _add(self, event: Any) -> None:
        record = io.BytesIO()
        self.RecordWriter(record).write(event.SerializeToString())
        self.file.add(record.getvalue())

    def write_scalars(self, metrics: Json) -> None:
        """Write one point of each metric."""
        self._write_points(int(metrics["steps"]), select_scalars(metrics))

    def _write_points(self, step: int, values: dict[str, float]) -> None:
        """Write scalars. A chart of diagnostics appears with its first value other than 0, and then has its past."""
        points = {}
        for tag, value in values.items():
            if value or tag in self.drawn or tag.startswith(RESULTS):
                self.drawn.add(tag)
                for earlier in dict.fromkeys(self.zero_steps.pop(tag, ())):
                    self._add_points(earlier, {tag: 0.0})
                points[tag] = value
            else:
                first, _ = self.zero_steps.get(tag, (step, step))
                self.zero_steps[tag] = first, step
        self._add_points(step, points)

    def _add_points(self, step: int, points: dict[str, float]) -> None:
        if points:
            values = [self.Summary.Value(tag=tag, simple_value=value) for tag, value in points.items()]
            self._add(self.Event(wall_time=time.time(), step=step, summary=self.Summary(value=values)))

    def write_histogram(self, tag: str, step: int, values: Array) -> None:
        """Write a histogram of the finite values, and the number of other values as a scalar."""
        flat = np.asarray(values, np.float64).ravel()
        good = flat[np.isfinite(flat)]
        self._write_points(step, {f"{tag}_not_finite": float(len(flat) - len(good))})
        if len(good):
            margin = max(0.5, 1e-6 * abs(good[0])) if good.min() == good.max() else 0  # NumPy's 0.5 is lost beside 1e18
            counts, edges = np.histogram(good, bins=30, range=(good.min() - margin, good.max() + margin))
            histo = self.Histogram(
                min=good.min(),
                max=good.max(),
                num=len(good),
                sum=good.sum(),
                sum_squares=(good**2).sum(),
                bucket_limit=edges[1:].tolist(),
                bucket=counts.tolist(),
            )
            value = self.Summary.Value(tag=tag, histo=histo)
            self._add(self.Event(wall_time=time.time(), step=step, summary=self.Summary(value=[value])))

    def write_counts(self, tag: str, step: int, histogram: NDArray[np.float64]) -> None:
        """A histogram given as counts of 0, 1, 2, … (staleness), unless all values are 0."""
        n, bins = histogram.sum(), np.arange(len(histogram))
        if not histogram[1:].any():
            return
        top = int(np.flatnonzero(histogram)[-1]) + 1
        histo = self.Histogram(
            min=0,
            max=top,
            num=n,
            sum=(histogram * bins).sum(),
            sum_squares=(histogram * bins**2).sum(),
            bucket_limit=(bins[:top] + 0.5).tolist(),
            bucket=histogram[:top].tolist(),
        )
        value = self.Summary.Value(tag=tag, histo=histo)
        self._add(self.Event(wall_time=time.time(), step=step, summary=self.Summary(value=[value])))

    def close(self) -> None:
        """Close the file."""
        self.file.close()
