"""The list of runs: newest first, each with its state, its return and a small curve."""

from __future__ import annotations

import os
import time
from contextlib import suppress
from pathlib import Path
from urllib.parse import quote

import numpy as np

from slipstream.config.files import read_config
from slipstream.errors import ConfigError
from slipstream.store.run_lock import find_trainer
from slipstream.tools.report.markup import e, format_number, render_part
from slipstream.tools.report.page import Content
from slipstream.tools.report.run_files import is_run, log_end, read_state
from slipstream.watch.reader import read_json, sample_metrics
from slipstream.watch.reader import to_number as as_number

MAX_DEPTH = 3  # search depth below the root; comparisons nest their runs
MAX_RUNS = 200
FILES = ("config.yaml", "metrics.jsonl", "log.jsonl", "summary.json", "evaluation.json", "videos", "checkpoints")


def find_runs(root: Path) -> list[Path]:
    """Runs under a directory (or that directory, if it is one), newest first."""
    runs = []
    for place, rooms, files in os.walk(root):
        here = Path(place)
        if "config.yaml" in files and is_run(here):
            runs.append(here)
            rooms.clear()
        elif len(here.relative_to(root).parts) >= MAX_DEPTH:
            rooms.clear()
    return sorted(runs, key=_read_start_time, reverse=True)


def _read_start_time(directory: Path) -> float:
    with suppress(OSError):
        return (directory / "config.yaml").stat().st_mtime
    return 0.0


def get_change_stamp(directory: Path) -> str:
    """Return a value that changes whenever a run's displayed files change."""
    marks = [str(find_trainer(directory))]
    for name in FILES:
        with suppress(OSError):
            status = (directory / name).stat()
            marks.append(f"{status.st_size:x}.{status.st_mtime_ns:x}")
    return "-".join(marks)


class ListingRows:
    """Rows of the list, rebuilt only for runs that changed."""

    def __init__(self) -> None:
        self.known: dict[Path, tuple[str, str]] = {}

    def render_content(self, root: Path, token: str) -> Content:
        """The list of the runs under `root`; its links carry the token."""
        runs, rows = find_runs(root), []
        for directory in runs[:MAX_RUNS]:
            mark = get_change_stamp(directory)
            if self.known.get(directory, ("", ""))[0] != mark:
                self.known[directory] = mark, render_row(directory, str(directory.relative_to(root)), token)
            rows.append(self.known[directory][1])
        title = f"<h1>Runs</h1><p class=about>{e(str(root.resolve()))}</p>"
        more = f"<p>{len(runs) - MAX_RUNS:,} older runs are not shown.</p>" if len(runs) > MAX_RUNS else ""
        none = "<p>No runs yet. <code>slipstream train CartPole-v1</code> makes one; it will appear here.</p>"
        body = f'<ul class="runs">{"".join(rows)}</ul>{more}' if rows else none
        return Content("Runs - Slipstream", f'{title}<p id="answer" role="status"></p>{render_part("runs", body)}')


def render_row(directory: Path, name: str, token: str) -> str:
    """Render one run as an item of the list."""
    try:
        options = read_config(directory / "config.yaml")
    except ConfigError:
        options = {}
    lines = sample_metrics(directory / "metrics.jsonl")
    last = lines[-1] if lines else {}
    steps = as_number(last.get("steps"))
    summary = read_json(directory / "summary.json")
    state, why = read_state(directory, log_end(directory), summary, steps if lines else None)
    begun = time.strftime("%Y-%m-%d %H:%M", time.localtime(_read_start_time(directory)))
    what = " · ".join(str(options[k]) for k in ("env", "algorithm", "update") if k in options)
    hint = f' <span class="why">{e(why.splitlines()[0][:120])}</span>' if state == "failed" and why else ""
    shown = name if name != "." else directory.resolve().name
    return (
        f'<li><div><a href="/run/{quote(name)}?token={token}">{e(shown)}</a><p class="about">{e(what)} · {begun}</p>'
        f'<p><span class="state {state}">{state}</span> · {format_number(steps)} steps · return '
        f"{format_number(last.get('return'))}{hint}</p></div>{draw_sparkline(lines)}</li>"
    )


def draw_sparkline(lines: list[dict[str, object]]) -> str:
    """The return over a run, as a small curve."""
    points = np.array([(as_number(m.get("steps")), as_number(m.get("return"))) for m in lines]).reshape(-1, 2)
    points = points[np.isfinite(points).all(1)]
    if len(points) < 2:
        return "<span></span>"
    low, size = points.min(0), np.ptp(points, 0)
    x, y = ((points - low) / np.where(size > 0, size, 1) * (140, -36) + (2, 38)).T
    path = " ".join(f"{a:.1f},{b:.1f}" for a, b in zip(x, y, strict=True))
    return f'<svg viewBox="0 0 144 40" class="h0" aria-hidden="true"><polyline class="curve" points="{path}"/></svg>'
