"""`slipstream trace`: a run's time budget, and its spans as a timeline for Perfetto or chrome://tracing.

The timeline is in the Trace Event Format: one track a worker, spans `ph: X` in microseconds since the first, counters
`ph: C`. All processes read one clock, so tracks may be compared to the microsecond.
"""

from __future__ import annotations

import json
from collections.abc import Iterator
from pathlib import Path
from typing import Any

import numpy as np
from numpy.typing import NDArray

from slipstream.config.files import load_config, write_file
from slipstream.config.values import Json
from slipstream.errors import ConfigError
from slipstream.store.counters import Counter
from slipstream.system.outputs import check_output
from slipstream.watch.budget import list_process_names, read_traces

NAMES = {
    Counter.T_COLLECT: "collect",
    Counter.T_ENVIRONMENT: "environment",
    Counter.T_GRADIENT: "gradient",
    Counter.T_APPLY: "apply",
    Counter.T_PULL: "pull",
    Counter.T_SEND: "send",
    Counter.T_WAIT: "lock",
    Counter.T_BLOCKED: "wait",
    Counter.T_IDLE: "wait",
    Counter.T_PAUSED: "pause",
}
ARGUMENTS = {  # what `version` and `amount` of a span are; None: nothing
    Counter.T_COLLECT: ("version", "steps"),
    Counter.T_GRADIENT: ("version", None),
    Counter.T_PULL: ("version", None),
    Counter.T_SEND: ("version", None),
    Counter.T_APPLY: ("version", "staleness"),
}
MARK = rb'\A\{"displayTimeUnit":"ms","traceEvents":\[\{"ph":"M","name":"process_name","pid":1,"tid":0,"ts":0,'
Spans = NDArray[np.void]


def write(directory: Path, out: Path | None = None, last: float = 0.0) -> Json | None:
    """Write a run's timeline; returns its `file`, `spans`, `seconds` and how many spans are `lost`, or None.

    It is None where the run was not traced. `last`: only so many seconds before the end; 0: all that is kept.
    """
    by_worker = read_traces(directory)
    if not by_worker:
        return None
    out = out or directory / "trace.json"
    check_output("out", out, MARK)
    lives = [kept for incarnations in by_worker.values() for kept, _ in incarnations.values()]
    end = max(float(kept["ended"].max()) for kept in lives)
    begin = max(min(float(kept["begun"].min()) for kept in lives), end - last if last else 0.0)
    tracks = {
        index: {i: kept[kept["begun"] >= begin] for i, (kept, _) in incarnations.items()}
        for index, incarnations in by_worker.items()
    }
    run = load_config(directory / "config.yaml")
    title = f"{run.env} {run.algorithm} ({run.update})"
    events = list(build_timeline(tracks, dict(enumerate(list_process_names(run))), title, begin))
    try:
        write_file(
            out,
            json.dumps({"displayTimeUnit": "ms", "traceEvents": events}, separators=(",", ":")).encode(),
            shared=True,
        )
    except OSError as error:
        raise ConfigError(f"out: cannot write {out}: {error.strerror}") from None
    return {
        "file": str(out),
        "spans": sum(e["ph"] == "X" for e in events),
        "seconds": end - begin,
        "lost": sum(lost for incarnations in by_worker.values() for _, lost in incarnations.values()),
    }


def build_timeline(
    tracks: dict[int, dict[int, Spans]], names: dict[int, str], title: str, begin: float
) -> Iterator[Json]:
    """Events of the spans of each worker and incarnation; times are since `begin`, which is in their clock."""
    yield {"ph": "M", "name": "process_name", "pid": 1, "tid": 0, "ts": 0, "args": {"name": title}}
    for index, lives in tracks.items():
        place = {"pid": 1, "tid": index + 1}
        yield {"ph": "M", "name": "thread_name", **place, "ts": 0, "args": {"name": names[index]}}
        yield {"ph": "M", "name": "thread_sort_index", **place, "ts": 0, "args": {"sort_index": index}}
        for incarnation, spans in lives.items():
            if incarnation and len(spans):
                at = to_nanoseconds(spans["begun"][:1], begin)[0] / 1000
                yield {"ph": "i", "s": "t", "name": f"started again ({incarnation})", **place, "ts": at}
            yield from _make_span_events(spans, place, begin)
    yield from _make_counter_events([s for lives in tracks.values() for s in lives.values()], begin)


def to_nanoseconds(seconds: Any, begin: float) -> Any:
    """Whole nanoseconds since `begin`, so that spans which touch do not overlap by rounding."""
    return np.rint((seconds - begin) * 1e9).astype(np.int64)


def _make_span_events(spans: Spans, place: dict[str, int], begin: float) -> Iterator[Json]:
    """Make one event per span, and an `act` event for the time between environment steps."""
    for start, end in find_acting_spans(spans):
        first, last = to_nanoseconds(np.array([start, end]), begin).tolist()
        yield {"ph": "X", "name": "act", **place, "ts": first / 1000, "dur": (last - first) / 1000}
    columns = [to_nanoseconds(spans["begun"], begin), to_nanoseconds(spans["ended"], begin)]
    columns += [spans[name] for name in ("what", "version", "amount")]
    for first, last, what, *values in zip(*(c.tolist() for c in columns), strict=True):
        event = {"ph": "X", "name": NAMES[what], **place, "ts": first / 1000, "dur": (last - first) / 1000}
        if what in ARGUMENTS:
            event["args"] = {k: v for k, v in zip(ARGUMENTS[what], values, strict=True) if k}
        yield event


def find_acting_spans(spans: Spans) -> NDArray[np.float64]:
    """Begin and end `[N, 2]` of the time before each step of the environment in which actions were chosen.

    A span is written when it ends, so the one before a step ended last before it. What a worker did between that and
    the collection of the rollout is not acting.
    """
    steps = np.flatnonzero(spans["what"] == Counter.T_ENVIRONMENT)
    steps = steps[steps > 0]
    whole = spans[spans["what"] == Counter.T_COLLECT]
    start = spans["ended"][steps - 1]
    if len(whole):
        last = np.searchsorted(whole["begun"], spans["begun"][steps], side="right") - 1
        start = np.where(last >= 0, np.maximum(start, whole["begun"][last]), start)
    return np.stack([start, spans["begun"][steps]], 1)


def _make_counter_events(tracks: list[Spans], begin: float, most: int = 500) -> Iterator[Json]:
    """Steps and updates a second, and the mean staleness of the updates, over the whole timeline."""
    updates = np.concatenate([s[s["what"] == Counter.T_APPLY] for s in tracks])
    # a learner takes rollouts, too, but makes no steps
    actors = [s for s in tracks if (s["what"] == Counter.T_ENVIRONMENT).any()]
    rollouts = np.concatenate([s[s["what"] == Counter.T_COLLECT] for s in actors] or [updates[:0]])
    end = max((float(s["ended"].max()) for s in (updates, rollouts) if len(s)), default=begin)
    width = max(0.1, (end - begin) / most)

    def sum_by_bin(spans: Spans, weights: Any = None) -> Any:
        return np.bincount(((spans["ended"] - begin) / width).astype(np.int64), weights, int((end - begin) / width) + 1)

    made = sum_by_bin(updates)
    series = {
        "steps/s": sum_by_bin(rollouts, rollouts["amount"]) / width,
        "updates/s": made / width,
        "staleness": sum_by_bin(updates, updates["amount"]) / np.maximum(1, made),
    }
    for name, values in series.items():
        for i, value in enumerate(values.tolist()):
            at = round(i * width * 1e6, 3)
            yield {"ph": "C", "name": name, "pid": 1, "tid": 0, "ts": at, "args": {name: round(value, 3)}}
