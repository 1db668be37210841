"""Contestants that race to a target return, and their tables."""

from __future__ import annotations

import json
import statistics
import sys
import tempfile
from dataclasses import dataclass
from pathlib import Path
from typing import Any

from benchmarks.common.watching import logged_span, watched

TARGET = 475.0
TIMEOUT = 600.0


@dataclass(frozen=True)
class Contestant:
    """A name and the command that trains with a seed; `slipstream` runs get a run directory of their own."""

    name: str
    title: str
    command: tuple[str, ...]
    ours: bool = False
    python: str = sys.executable


def one_run(who: Contestant, seed: int) -> dict[str, Any]:
    """Start the command, watch it to its end, and read what it printed."""
    with tempfile.TemporaryDirectory(prefix="slipstream-bench-") as place:
        run = Path(place) / "run"
        command = [who.python, *who.command, "--seed", str(seed), *(["--run", str(run)] if who.ours else [])]
        done = watched(command, Path(place), TIMEOUT)
        found: dict[str, Any] = {
            "who": who.name,
            "seed": seed,
            "wall": done.wall,
            "peak_pss_mib": round(done.peak, 1),
        }
        lines = done.out.strip().splitlines()
        if done.code != 0 or not lines:
            return {**found, "solved": False, "error": done.err[-2000:] or f"exit {done.code}"}
        said = json.loads(lines[-1])
        first = said.get("first_step_clock")
        if who.ours:
            first, end = logged_span(run)
            said["seconds"] = end - first
            said["steps_per_second"] = said["steps"] / (end - first)
        return {
            **found,
            "solved": said["solved_at"] is not None,
            "steps": said["solved_at"] or said["steps"],
            "trained_steps": said["steps"],
            "steps_per_second": said["steps_per_second"],
            "training_seconds": said["seconds"],
            "first_step": first - done.begun,
            "mean_return": said["mean_return"],
        }


COLUMNS = {
    "wall": ("wall to solved, s", "{:.1f}"),
    "steps": ("steps to solved", "{:,.0f}"),
    "steps_per_second": ("steps/s, learning", "{:,.0f}"),
    "first_step": ("first step, s", "{:.2f}"),
    "peak_pss_mib": ("peak PSS, MiB", "{:.0f}"),
}


def values(runs: list[dict[str, Any]], who: str, key: str) -> list[float]:
    """One figure of every run of a contestant that has it, unsolved runs included."""
    return [r[key] for r in runs if r["who"] == who and key in r]


def table(runs: list[dict[str, Any]], everyone: list[Contestant]) -> list[str]:
    """Markdown: the median, and the least and greatest, of each figure."""
    lines = [
        "| | solved | " + " | ".join(title for title, _ in COLUMNS.values()) + " |",
        "| --- " * (len(COLUMNS) + 2) + "|",
    ]
    for who in everyone:
        mine = [r for r in runs if r["who"] == who.name]
        cells = []
        for key, (_, shape) in COLUMNS.items():
            v = values(runs, who.name, key)
            middle = shape.format(statistics.median(v)) if v else "-"
            cells.append(f"**{middle}** ({shape.format(min(v))} to {shape.format(max(v))})" if v else middle)
        lines.append(f"| {who.title} | {sum(r['solved'] for r in mine)}/{len(mine)} | " + " | ".join(cells) + " |")
    return lines


def every_seed(runs: list[dict[str, Any]], everyone: list[Contestant]) -> list[str]:
    """Markdown: each run by its seed; one that did not solve is marked."""
    lines = []
    for who in everyone:
        for key, (title, shape) in COLUMNS.items():
            mine = [r for r in runs if r["who"] == who.name]
            cells = [
                (shape.format(r[key]) if key in r else "-") + ("" if r["solved"] else " (not solved)") for r in mine
            ]
            lines.append(f"- {who.title}, {title}: {' · '.join(cells)}")
    return lines
