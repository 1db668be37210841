"""The tables of a comparison as text cells, for the terminal, the page and Markdown."""

from __future__ import annotations

from collections.abc import Callable, Sequence
from statistics import fmean, median
from typing import NamedTuple

from slipstream.digits import format_figure
from slipstream.errors import format_one_line
from slipstream.tools.compare.ranking import Standing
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
PARTS = (  # the title, the figures, whether with their intervals, and the caption
    (
        "Communication",
        FIGURES[3:11],
        False,
        "Medians. Each total is followed by its parts: weights down, gradients up, and trajectories.",
    ),
    ("Memory, machine and staleness", FIGURES[11:], False, "Medians. Memory is the peak of all processes of a run."),
    (
        "Return and speed in training",
        FIGURES[:3],
        True,
        "Each cell has the median; the interquartile mean (and its 95 % bootstrap interval).",
    ),
)
LOWER_BOUNDS = "A run that failed or missed the target counts with what it used, and > marks such a lower bound."
MAX_OPTION_TEXT = 60


class Table(NamedTuple):
    """The first of the `rows` is the head, and `about` says how to read the cells."""

    title: str
    rows: list[list[str]]
    about: str = ""


def join_with_and(words: Sequence[str]) -> str:
    """Join words as in `a, b and c`."""
    *first, last = words
    return f"{', '.join(first)} and {last}" if first else last


def name_measure(c: GridResult) -> str:
    """Name the quantity by which the configurations are ranked."""
    return "lead in matches" if c.is_game else "final return"


def list_opponents(c: GridResult) -> list[str]:
    """List those of a game's final test."""
    return list(dict.fromkeys(name for run in c.runs if run.test for name in run.test.scores))


def build_ranking_table(c: GridResult) -> Table:
    """Tabulate each configuration's final test, and its difference to the best one."""
    opponents = list_opponents(c)
    head = ["", "seeds", "steps", f"{name_measure(c)} (95 % interval)", f"difference to {c.ranking[0].name}", "outcome"]
    rows = [head + [f"score against {name}" for name in opponents]]
    for standing in c.ranking:
        runs = c.select_runs(standing.name)
        tests = [run.test for run in runs if run.test]
        rows.append(
            [
                standing.name,
                str(len(runs)) if len(tests) == len(runs) else f"{len(tests)} of {len(runs)}",
                f"{median(run.total_steps for run in runs):,.0f}",
                _format_estimate(standing.mean, standing.low, standing.high),
                _format_estimate(standing.difference, standing.difference_low, standing.difference_high),
                _format_outcome(standing),
                *(_format_score([test.scores[name] for test in tests if name in test.scores]) for name in opponents),
            ]
        )
    samples = "games" if c.is_game else "episodes"
    about = f"Intervals cover the seeds and the {samples}; those of the differences hold together (Bonferroni)."
    return Table(name_measure(c).capitalize(), _drop_empty_columns(rows), about)


def _format_score(scores: Sequence[float]) -> str:
    return f"{100 * fmean(scores):.0f} %" if scores else "-"


def _format_estimate(mean: float | None, low: float | None, high: float | None) -> str:
    if mean is None:
        return "-"
    if low is None or high is None:
        return format_figure(mean)
    return f"{format_figure(mean)} ({format_figure(low)} to {format_figure(high)})"


def _format_outcome(standing: Standing) -> str:
    return f"{standing.outcome}: {standing.withheld}" if standing.withheld else standing.outcome


def _drop_empty_columns(rows: list[list[str]]) -> list[list[str]]:
    kept = [index for index in range(len(rows[0])) if any(row[index] != "-" for row in rows[1:])]
    return [[row[index] for index in kept] for row in rows]


def build_training_tables(c: GridResult) -> list[Table]:
    """Tabulate the costs of training, those to the target if a run has reached it, and the failures."""
    by_cell = {cell: summarize_cell(c, cell) for cell in c.cells}
    tables = []
    for title, keys, wide, about in PARTS:
        rows = [["", *(FIGURE_FORMAT[k][0] for k in keys)]]
        for cell in c.cells:
            runs = len(c.select_runs(cell))
            rows.append([cell, *(_format_figure(k, by_cell[cell][k], runs, wide) for k in keys)])
        rows = _drop_empty_columns(rows)
        if len(rows[0]) > 1:
            tables.append(Table(title, rows, about))
    if c.has_reached_target:
        tables += [_build_target_table(c, key, by_cell) for key in TO_TARGET]
    if failed := [[f"{r.cell}, seed {r.seed}", " ".join(r.failure.split())[-300:]] for r in c.runs if r.failure]:
        tables.append(Table("Failures", [["run", "why"], *failed]))
    return tables


def _build_target_table(c: GridResult, key: str, by_cell: dict[str, dict[str, Statistic | None]]) -> Table:
    seeds = ", ".join(dict.fromkeys(str(run.seed) for run in c.runs))
    rows = [["", "reached", "failed", "median", "IQM", "95 % interval", f"seeds {seeds}"]]
    for cell in c.cells:
        runs = c.select_runs(cell)
        reached = f"{sum(run.reached for run in runs)}/{len(runs)}"
        failed = str(sum(run.failure is not None for run in runs))
        spread = _format_spread(by_cell[cell][f"{key}_to_target"], TO_TARGET_FORMAT[key].format)
        rows.append([cell, reached, failed, *spread, " · ".join(_format_seed(run, key) for run in runs)])
    about = f"The target is a mean return of {c.target:g} in training"
    about += "." if c.target_given else f" ({100 * TARGET_FRACTION:.0f} % of the way to the best)."
    if not all(run.reached for run in c.runs):
        about += f" {LOWER_BOUNDS}"
    is_first = key == next(iter(TO_TARGET))
    return Table(f"{TO_TARGET[key].capitalize()} to target", rows, about if is_first else "")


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


def _format_seed(r: Measured, key: str) -> str:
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


def build_option_table(c: GridResult) -> Table:
    """Tabulate the options in which the configurations differ, as their runs have stored them."""
    stored = _list_differences({cell: [run.options for run in c.select_runs(cell)] for cell in c.cells})
    given = _list_differences({cell: [run.given for run in c.select_runs(cell)] for cell in c.cells})
    # A stored option names an object only by its class, so two networks would look alike.
    objects = {name: texts for name, texts in given.items() if any(text.startswith("<") for text in texts)}
    rows = [[name, *texts] for name, texts in (stored | objects).items()]
    about = (
        "Given, preset and derived ones. A dash: it lacks the option, or was not given it. A slash: its seeds differ."
    )
    return Table("Options that differ", [["option", *c.cells], *rows], about)


def _list_differences(by_cell: dict[str, list[dict[str, str]]]) -> dict[str, list[str]]:
    known = {cell: [options for options in runs if options] for cell, runs in by_cell.items()}
    names = dict.fromkeys(name for runs in known.values() for options in runs for name in options if name != "seed")
    differences = {}
    for name in names:
        values = [list(dict.fromkeys(options.get(name, "-") for options in runs)) for runs in known.values()]
        if len({frozenset(own or "-") for own in values}) > 1:
            differences[name] = [format_one_line(" / ".join(own or "-"), MAX_OPTION_TEXT) for own in values]
    return differences
