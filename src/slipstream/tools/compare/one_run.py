"""The figures of one run of a comparison, from its files and from what was measured of its processes."""

from __future__ import annotations

import platform
import re
from contextlib import suppress
from importlib.metadata import PackageNotFoundError, version
from pathlib import Path
from typing import Any

import numpy as np

from slipstream.config.machine import count_usable_cores
from slipstream.config.values import Json
from slipstream.tools.compare.statistics import MOVED, Measured
from slipstream.tools.report.charts import PHASES
from slipstream.version import __version__
from slipstream.watch.reader import read_json, read_metrics

CURVE = {**{k: k for k in ("steps", "wall", "updates", "return")}, "episodes": "return_episodes"}  # keys in metrics


def describe_machine() -> Json:
    """Describe the cores, CPU, system and library versions."""
    cpu = platform.processor() or platform.machine()
    with suppress(OSError):
        match = re.search(r"^model name\s*:\s*(.+)$", Path("/proc/cpuinfo").read_text(encoding="utf-8"), re.MULTILINE)
        cpu = match.group(1) if match else cpu
    versions = {"slipstream": __version__, "python": platform.python_version()}
    for package in ("torch", "gymnasium", "numpy"):
        with suppress(PackageNotFoundError):
            versions[package] = version(package)
    return {"cpu": cpu, "cores": count_usable_cores(), "system": platform.platform(), "versions": versions}


def collect(directory: Path, record: Json) -> Measured:
    """The figures of a run from its directory and its record; what the run did not write is None."""
    summary, lines = read_json(directory / "summary.json"), read_metrics(directory)
    last: Json = lines[-1] if lines else {}
    failure = _describe_failure(record, summary)
    solved = summary.get("solved_at") if failure is None else None
    totals = {**{k: last.get(k) for k in ("steps", "updates", "bytes_down", "bytes_up")}, "seconds": last.get("wall")}
    totals |= {k: summary[k] for k in (*totals, "bytes_trajectories") if k in summary}
    if solved is None:
        steps, updates, seconds = totals["steps"] or 0, totals["updates"] or 0, totals["seconds"] or 0.0
    else:  # the run stopped a few rollouts later; updates are read between the lines on either side
        seen = [{"steps": 0, "updates": 0}, *lines]
        updates = np.interp(solved, [m["steps"] for m in seen], [m["updates"] for m in seen])
        steps, seconds = solved, summary["seconds_to_solved"]
    known = [m for m in lines if m.get("return") is not None]
    return Measured(
        cell=record["cell"],
        seed=record["seed"],
        directory=str(directory),
        reached=solved is not None,
        failure=failure,
        steps=float(steps),
        seconds=float(seconds),
        updates=float(updates),
        figures=_collect_figures(summary, totals, known, record),
        curve={name: [float(m[k]) for m in known] for name, k in CURVE.items()},
        phases=_sum_phase_seconds(summary, lines),
        staleness_histogram=[int(n) for n in summary.get("staleness_histogram", [])],
    )


def _describe_failure(record: Json, summary: Json) -> str | None:
    if record["code"] < 0:
        return f"killed by signal {-record['code']}"
    if record["code"]:
        return str(record["error"] or f"exit code {record['code']}")
    return None if summary else "it left no summary.json"


def _collect_figures(summary: Json, totals: Json, known: list[dict[str, Any]], record: Json) -> dict[str, float | None]:
    """A run's scalar figures; keys as in statistics.FIGURES."""
    most = max((m["return_episodes"] for m in known), default=0)  # early means are biased towards short episodes
    full = [m for m in known if m["return_episodes"] == most]
    moved = {k: totals.get(f"bytes{k}") for k in MOVED if k}
    parts = [b for b in moved.values() if b is not None]
    moved[""] = sum(parts) if parts else None
    return {
        "peak_return": max((float(m["return"]) for m in full), default=None),
        "success_rate": max((float(m["success_rate"]) for m in full if "success_rate" in m), default=None),
        "steps_per_second": summary.get("steps_per_second", _compute_ratio(totals["steps"], totals["seconds"])),
        **{f"bytes{k}_per_update": _compute_ratio(b, totals["updates"]) for k, b in moved.items()},
        **{f"gb{k}_per_hour": _compute_ratio(b, totals["seconds"], 3600 / 1e9) for k, b in moved.items()},
        "peak_memory_mib": record["peak_memory_mib"] or None,
        "cpu": record["cpu_seconds"] / record["wall"] / record["machine"]["cores"],
        "gpu": record["gpu"],
        "staleness_mean": summary.get("staleness_mean"),
        "staleness_p99": summary.get("staleness_p99"),
        "dropped_stale": summary.get("gradients_dropped_stale"),
        "wait_share": summary.get("wait_share"),
        "torn_share": summary.get("reads_overlapped_share"),
    }


def _compute_ratio(a: float | None, b: float | None, scale: float = 1.0) -> float | None:
    return None if a is None or not b else a / b * scale


def _sum_phase_seconds(summary: Json, lines: list[Json]) -> dict[str, float]:
    """Seconds of each phase, all workers together; a run that failed has their shares in its metrics."""
    if "phases" in summary:
        return {k: float(summary["phases"][k]) for k in PHASES}
    out, before = dict.fromkeys(PHASES, 0.0), 0.0
    for m in lines:
        for k in PHASES:
            out[k] += m[f"{k}_share"] * (m["wall"] - before) * len(m["worker_steps_per_second"])
        before = m["wall"]
    return out
