"""A comparison's results as text, CSV, Markdown and a self-contained HTML page."""

from __future__ import annotations

import csv
import html
import io
import json
import re
from collections.abc import Callable
from pathlib import Path
from typing import Any

import numpy as np

from slipstream.config.values import Json
from slipstream.tools.compare.statistics import (
    FIGURES,
    MOVED,
    PHASES,
    TO_TARGET,
    GridResult,
    Measured,
    Statistic,
    compute_iqm_curve,
    summarize_cell,
)
from slipstream.tools.compare.target import TARGET_FRACTION

Draw = Callable[[Any, list[Any]], None]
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
    if s is None:
        return "-", "-", "-"
    ends = "-"
    if s.low is not None and s.high is not None:
        ends = f"{'> ' * s.open_low}{shape(s.low)} to {'> ' * s.open_high}{shape(s.high)}"
    return "> " * s.open_median + shape(s.median), "> " * s.open_iqm + shape(s.iqm), ends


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


def draw_plots(c: GridResult) -> list[tuple[str, str]]:
    """The title and SVG of each plot."""
    n = len(c.cells)
    return [
        ("Return against environment steps", _render_svg(_plot_curves(c, "steps", "environment steps"), n)),
        ("Return against wall time", _render_svg(_plot_curves(c, "wall", "seconds of training"), n)),
        ("Time spent per phase", _render_svg(_plot_phases(c), n, 1.5 + 0.35 * n)),
        ("Staleness", _render_svg(_plot_staleness(c), n)),
    ]


def _render_svg(draw: Draw, cells: int, height: float = 4.2) -> str:
    """An SVG element that refers to nothing outside itself."""
    import matplotlib
    from matplotlib.figure import Figure

    figure = Figure(figsize=(9, height), layout="constrained")
    colours = matplotlib.colormaps["tab10" if cells <= 10 else "turbo"]
    out = io.StringIO()
    with matplotlib.rc_context({"svg.fonttype": "none"}):
        draw(figure.subplots(), [colours(i if cells <= 10 else i / cells) for i in range(cells)])
        figure.savefig(out, format="svg")
    svg = re.sub(r"<metadata>.*?</metadata>", "", out.getvalue(), flags=re.DOTALL)
    svg = re.sub(r' xmlns(:xlink)?="[^"]*"', "", svg[svg.index("<svg") :])  # HTML knows them
    return svg.replace("xlink:href", "href")


def _plot_curves(c: GridResult, against: str, label: str) -> Draw:
    def draw(axes: Any, colours: list[Any]) -> None:
        for cell, colour in zip(c.cells, colours, strict=True):
            runs = c.select_runs(cell)
            found, known = compute_iqm_curve(runs, against), sum(bool(r.curve["return"]) for r in runs)
            if found is not None:
                x, middle, band = found
                name = cell + (f" [{known} of {len(runs)} runs]" if known < len(runs) else "")
                axes.plot(x, middle, color=colour, label=name, marker="." if x[0] == x[-1] else "")
                if band is not None:
                    axes.fill_between(x, *band, color=colour, alpha=0.2, linewidth=0)
        if c.target is not None:
            axes.axhline(c.target, color="0.5", linestyle=":", linewidth=1)
        axes.set(xlabel=label, ylabel="return (IQM over seeds, 95 % interval)")
        if axes.get_legend_handles_labels()[0]:
            axes.legend(fontsize="small")

    return draw


def _plot_phases(c: GridResult) -> Draw:
    def draw(axes: Any, _: list[Any]) -> None:
        totals = {cell: sum(sum(r.phases.values()) for r in c.select_runs(cell)) or 1.0 for cell in c.cells}
        left = np.zeros(len(c.cells))
        for name in PHASES:
            share = np.array(
                [100 * sum(r.phases[name] for r in c.select_runs(cell)) / totals[cell] for cell in c.cells]
            )
            axes.barh(c.cells, share, left=left, label=name)
            left += share
        axes.invert_yaxis()
        axes.set(xlabel="% of the workers' time")
        axes.legend(fontsize="small", ncols=len(PHASES), loc="lower center", bbox_to_anchor=(0.5, 1.0))

    return draw


def _plot_staleness(c: GridResult) -> Draw:
    def draw(axes: Any, colours: list[Any]) -> None:
        for cell, colour in zip(c.cells, colours, strict=True):
            rows = [r.staleness_histogram for r in c.select_runs(cell)]
            total = np.zeros(max(map(len, rows), default=0))
            for row in rows:
                total[: len(row)] += row
            if total.any():
                total = total[: int(np.flatnonzero(total)[-1]) + 1]
                axes.step(
                    np.arange(len(total)), 100 * total / total.sum(), where="mid", color=colour, label=cell, marker="."
                )
        axes.set(xlabel="staleness (updates)", ylabel="% of gradients")
        if axes.lines:
            axes.legend(fontsize="small")

    return draw


STYLE = (
    "body{font:15px/1.45 system-ui,sans-serif;max-width:75em;margin:2em auto;padding:0 1em}table{border-collapse:"
    "collapse;display:block;overflow-x:auto}td,th{padding:.25em .7em;border-bottom:1px solid #ddd;text-align:left;"
    "white-space:nowrap}svg{max-width:100%;height:auto}"
)


def render_page(c: GridResult) -> str:
    """The whole comparison as a self-contained HTML page."""
    e = html.escape
    body = [f"<h1>{e(format_title(c))}</h1>", "<ul>", *(f"<li>{e(n)}</li>" for n in list_caveats(c)), "</ul>"]
    for title, (head, *rows) in build_tables(c):
        marked = ["".join(f"<th>{e(x)}</th>" for x in head), *("".join(f"<td>{e(x)}</td>" for x in r) for r in rows)]
        body += [f"<h2>{e(title)}</h2>", "<table>", *(f"<tr>{m}</tr>" for m in marked), "</table>"]
    body += [f"<h2>{e(title)}</h2>\n{svg}" for title, svg in draw_plots(c)]
    top = f'<meta charset="utf-8"><title>{e(format_title(c))}</title><style>{STYLE}</style>'
    return f"<!doctype html>\n<html lang=en><head>{top}</head><body>\n" + "\n".join(body) + "\n</body></html>\n"


def write(c: GridResult, out: Path) -> None:
    """Write comparison.csv, comparison.md, comparison.html and comparison.json."""
    (out / "comparison.csv").write_text(format_csv(c), encoding="utf-8")
    (out / "comparison.md").write_text(format_markdown(c), encoding="utf-8")
    (out / "comparison.html").write_text(render_page(c), encoding="utf-8")
    (out / "comparison.json").write_text(json.dumps(c.to_dict(), indent=1, allow_nan=False), encoding="utf-8")
