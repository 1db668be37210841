"""A comparison's results as text, CSV, Markdown and a self-contained HTML page."""

from __future__ import annotations

import csv
import html
import io
import json
from collections.abc import Callable
from dataclasses import replace
from pathlib import Path

import numpy as np

from slipstream.config.values import Json
from slipstream.tools.compare.statistics import (
    FIGURES,
    MOVED,
    TO_TARGET,
    GridResult,
    Measured,
    Statistic,
    summarize_cell,
)
from slipstream.tools.compare.target import TARGET_FRACTION
from slipstream.tools.report import charts, markup, page
from slipstream.tools.report.charts import PHASES, Chart

Table = tuple[str, list[list[str]]]
"""Title and rows; the first row is the head."""

TO_TARGET_FORMAT = {"steps": "{:,.0f}", "seconds": "{:,.1f}", "updates": "{:,.0f}"}
FIGURE_FORMAT: dict[str, tuple[str, float, str]] = {  # title, factor, format
    "peak_return": ("peak return", 1, "{:,.1f}"),
    "success_rate": ("success %", 100, "{:.0f}"),
    "steps_per_second": ("steps/s", 1, "{:,.0f}"),
    **{f"bytes{k}_per_update": (what or "kB/update", 1e-3, "{:,.1f}") for k, what in MOVED.items()},
    **{f"gb{k}_per_hour": (what or "GB/hour", 1, "{:,.2f}") for k, what in MOVED.items()},
    "peak_memory_mib": ("peak memory (PSS), MiB", 1, "{:,.0f}"),
    "cpu": ("CPU %", 100, "{:.0f}"),
    "gpu": ("GPU %", 100, "{:.0f}"),
    "staleness_mean": ("staleness, mean", 1, "{:.2f}"),
    "staleness_p99": ("99th percentile", 1, "{:.0f}"),
    "dropped_stale": ("dropped as stale", 1, "{:,.0f}"),
    "wait_share": ("waiting (lock) %", 100, "{:.1f}"),
    "torn_share": ("torn reads at most %", 100, "{:.2f}"),
}
PARTS = (  # the table's parts after those to the target: figures of each, and whether with their intervals
    ("Return and speed", FIGURES[:3], True),
    ("Bytes moved: together; weights down, gradients up, trajectories", FIGURES[3:11], False),
    ("Machine and consistency", FIGURES[11:], False),
)


# -- tables ----------------------------------------------------------------------------------------


def build_tables(c: GridResult) -> list[Table]:
    """The parts of the table: one row a cell."""
    seeds = ", ".join(str(s) for s in sorted({r.seed for r in c.runs}))
    by_cell = {cell: summarize_cell(c, cell) for cell in c.cells}
    out: list[Table] = []
    for key, what in TO_TARGET.items() if c.target is not None else ():
        shape = TO_TARGET_FORMAT[key].format
        rows = [["", "reached", "failed", "median", "IQM", "95 % interval", f"seeds {seeds}"]]
        for cell in c.cells:
            runs, s = c.select_runs(cell), by_cell[cell][f"{key}_to_target"]
            reached = "-" if s is None else f"{sum(r.reached for r in runs)}/{len(runs)}"
            failed = str(sum(r.failure is not None for r in runs))
            rows.append([cell, reached, failed, *_format_spread(s, shape), " · ".join(_seed(r, key) for r in runs)])
        out.append((f"{what.capitalize()} to target", rows))
    for title, keys, wide in PARTS:
        rows = [["", *(FIGURE_FORMAT[k][0] for k in keys)]]
        for cell in c.cells:
            rows.append([cell, *(_format_figure(k, by_cell[cell][k], len(c.select_runs(cell)), wide) for k in keys)])
        out.append((title, rows))
    failed_runs = [[f"{r.cell}, seed {r.seed}", " ".join(str(r.failure).split())[-300:]] for r in c.runs if r.failure]
    return [*out, ("Failures", [["run", "why"], *failed_runs])] if failed_runs else out


def _format_spread(s: Statistic | None, shape: Callable[[float], str]) -> tuple[str, str, str]:
    """Median, interquartile mean and interval, each with its mark where it is a lower bound."""

    def mark(value: float, is_open: bool) -> str:
        return f"> {shape(value)}" if is_open else shape(value)

    if s is None:
        return "-", "-", "-"
    ends = "-"
    if s.low is not None and s.high is not None:
        ends = f"{mark(s.low, s.open_low)} to {mark(s.high, s.open_high)}"
    return mark(s.median, s.open_median), mark(s.iqm, s.open_iqm), ends


def _seed(r: Measured, key: str) -> str:
    """A run's figure to the target: `>` where it was not reached, and failures named."""
    text = TO_TARGET_FORMAT[key].format(getattr(r, key))
    return ("" if r.reached else "> ") + text + ("" if r.failure is None else " (failed)")


def _format_figure(key: str, s: Statistic | None, runs: int, wide: bool) -> str:
    if s is None:
        return "-"
    _, factor, form = FIGURE_FORMAT[key]
    if key == "peak_return" and max(abs(s.median), abs(s.iqm)) < 10:
        form = "{:.2f}"
    median, mean, ends = _format_spread(s, lambda v: form.format(v * factor))
    text = f"{median}; {mean} ({ends})" if wide and ends != "-" else median
    return text + (f" [{s.n} of {runs} runs]" if s.n < runs else "")


def format_title(c: GridResult) -> str:
    """Describe the comparison in one line."""
    aim = "no target" if c.target is None else f"to a mean return of {c.target:g}"
    aim += "" if c.target_given else f" ({100 * TARGET_FRACTION:.0f} % of the way to the best)"
    seeds = len({r.seed for r in c.runs})
    return f"{c.env}, {aim}: {format_count(len(c.cells), 'configuration')}, {format_count(seeds, 'seed')} each"


def format_count(number: int, noun: str) -> str:
    """A number with its noun, such as `1 seed` or `3 seeds`."""
    return f"{number} {noun}{'' if number == 1 else 's'}"


def list_caveats(c: GridResult) -> list[str]:
    """List the caveats that a reader needs to judge the figures."""
    lines = [f"Command: {c.command}", f"Configurations: {c.grid}."]
    for m in c.machines:
        versions = ", ".join(f"{k} {v}" for k, v in m["versions"].items())
        lines.append(f"{m['first']} to {m['last']}: {m['cpu']}, {m['cores']} usable cores, {m['system']}; {versions}")
    if len(c.machines) > 1:
        lines.append("The runs were NOT all made with the same machine and versions: ratios between them mislead.")
    begun = "the run, the start of its workers included" if c.target_given else "training"
    return [
        *lines,
        "Every run counts. One that failed or did not reach the target counts to the target with what it used; > marks "
        "a figure that is only a lower bound because of it. Other figures are medians of the runs that have them, "
        "where two more follow: the interquartile mean (IQM) and its 95 % bootstrap interval.",
        f"Seconds to target count from the start of {begun}. Memory is the peak of all its processes, "
        "CPU is of all usable cores, GPU of the busiest one, both from start to end.",
    ]


def format_text(c: GridResult) -> list[str]:
    """The table as aligned lines for a terminal."""
    lines = ["", format_title(c)]
    for title, rows in build_tables(c):
        widths = [max(len(row[i]) for row in rows) for i in range(len(rows[0]))]
        lines += ["", title, *("  ".join(x.ljust(w) for x, w in zip(r, widths, strict=True)).rstrip() for r in rows)]
    return [*lines, "", f"written: {c.directory}/comparison.csv, .md, .html, .json"]


def format_markdown(c: GridResult) -> str:
    """The whole comparison as Markdown."""
    lines = [f"# {format_title(c)}", "", *(f"- {n}" for n in list_caveats(c))]
    for title, (head, *rows) in build_tables(c):
        lines += [
            "",
            f"## {title}",
            "",
            _format_markdown_row(head),
            "| --- " * len(head) + "|",
            *map(_format_markdown_row, rows),
        ]
    return "\n".join([*lines, ""])


def _format_markdown_row(row: list[str]) -> str:
    return "| " + " | ".join(x.replace("|", "\\|") for x in row) + " |"


def format_csv(c: GridResult) -> str:
    """Format one row per cell: counts, then each figure's median, IQM, interval, runs and lower-bound marks."""
    rows: list[Json] = []
    for cell in c.cells:
        runs = c.select_runs(cell)
        row: Json = {
            "cell": cell,
            "runs": len(runs),
            "reached": sum(r.reached for r in runs),
            "failed": sum(r.failure is not None for r in runs),
        }
        for name, s in summarize_cell(c, cell).items():
            for field in ("median", "iqm", "low", "high"):
                row[f"{name}_{field}"] = None if s is None else getattr(s, field)
                if name.endswith("_to_target"):
                    row[f"{name}_{field}_is_lower_bound"] = None if s is None else getattr(s, f"open_{field}")
            row[f"{name}_n"] = 0 if s is None else s.n
            row[f"{name}_seeds"] = " ".join(_format_run_figure(r, name) for r in runs)
        rows.append(row)
    out = io.StringIO()
    writer = csv.DictWriter(out, list(rows[0]), lineterminator="\n")
    writer.writeheader()
    writer.writerows(rows)
    return out.getvalue()


def _format_run_figure(r: Measured, name: str) -> str:
    """Format one run's figure for a list by seed; an unknown figure is `-`."""
    if name in r.figures:
        value = r.figures[name]
        return "-" if value is None else f"{value:.6g}"
    return ("" if r.reached else ">") + f"{getattr(r, name.removesuffix('_to_target')):.8g}"


# -- pictures --------------------------------------------------------------------------------------


def list_charts(c: GridResult) -> list[Chart]:
    """List the charts of the page, which are those of `slipstream report`."""
    cells = {cell: c.select_runs(cell) for cell in c.cells}
    seconds = {cell: [sum(r.phases[name] for r in runs) for name in PHASES] for cell, runs in cells.items()}
    phases = {cell: [100 * part / sum(parts) for part in parts] for cell, parts in seconds.items() if any(parts)}
    found = [
        _chart_returns(c, charts.LEARNING[0], "steps", "environment steps"),
        _chart_returns(c, charts.LEARNING[1], "wall", "seconds of training"),
        charts.stack_phases(phases, charts.PHASE_NAMES, "") if phases else None,
        charts.chart_staleness({cell: [r.staleness_histogram for r in runs] for cell, runs in cells.items()}),
    ]
    return [chart for chart in found if chart is not None]


def _chart_returns(c: GridResult, spec: charts.Lines, against: str, unit: str) -> Chart | None:
    series: list[Json] = []
    for hue, cell in enumerate(c.cells):
        runs = c.select_runs(cell)
        known = [(np.array(r.curve[against]), np.array(r.curve["return"])) for r in runs if r.curve["return"]]
        if known:
            name = cell + (f" [{len(known)} of {len(runs)} runs]" if len(known) < len(runs) else "")
            series.append({"name": name, "hue": hue, "dash": 0} | charts.make_curve(known))
    if not series:
        return None
    if c.target is not None:
        ends = [min(each["x"][0] for each in series), max(each["x"][-1] for each in series)]
        series.append({"name": "target", "hue": len(c.cells), "dash": 1, "faint": 1, "x": ends, "y": [c.target] * 2})
    return charts.frame_lines(replace(spec, about="The IQM over seeds, with its 95 % interval."), unit, series)


def render_page(c: GridResult) -> str:
    """The whole comparison as a self-contained HTML page."""
    drawn = list_charts(c)
    caveats = "".join(f"<li>{html.escape(line)}</li>" for line in list_caveats(c))
    parts = [f"<h1>{html.escape(format_title(c))}</h1><ul>{caveats}</ul>"]
    for index, (title, (head, *rows)) in enumerate(build_tables(c)):
        parts.append(markup.render_section(f"table-{index}", title, markup.render_table(head, rows, title)))
    figures = "".join(map(markup.render_figure, drawn))
    parts.append(markup.render_section("curves", "Charts", f'<div class="charts">{figures}</div>'))
    content = page.Content(format_title(c), "\n".join(parts), {chart["name"]: chart for chart in drawn})
    return page.render_document(content)


def write(c: GridResult, out: Path) -> None:
    """Write comparison.csv, comparison.md, comparison.html and comparison.json."""
    (out / "comparison.csv").write_text(format_csv(c), encoding="utf-8")
    (out / "comparison.md").write_text(format_markdown(c), encoding="utf-8")
    (out / "comparison.html").write_text(render_page(c), encoding="utf-8")
    (out / "comparison.json").write_text(json.dumps(c.to_dict(), indent=1, allow_nan=False), encoding="utf-8")
