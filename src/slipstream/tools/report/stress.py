"""The stress test of a run, and its margins with both returns against the size of each perturbation."""

from __future__ import annotations

from collections.abc import Sequence
from contextlib import suppress

from slipstream.errors import ConfigError
from slipstream.store import checkpoint, delivery
from slipstream.tools.report.charts import Chart, Lines, frame_lines
from slipstream.tools.report.markup import DASH, e, format_interval, format_number, render_table, render_text
from slipstream.tools.report.run_files import RunFiles
from slipstream.tools.stress.margins import NO_PROOF, Margins, read_margins
from slipstream.verdict.decision import StressResult
from slipstream.verdict.perturbations import ARGUMENTS, RELATIVE, split_name
from slipstream.verdict.result import Verdict
from slipstream.verdict.text.returns import name_learned_policy

AXES = {
    "delay": "steps of delay",
    "lag": "fraction of the way that is left after a step",
    "gain": "factor",
    "offset": "% of the action's range",
    "noise": "% of each feature's standard deviation",
    "bias": "% of each feature's standard deviation",
}


def read_current_margins(run: RunFiles) -> Margins | None:
    """Return the run's margins, unless it has been trained further since."""
    margins = read_margins(run.directory)
    with suppress(ConfigError):
        if margins and margins.weights == delivery.identify_policy(checkpoint.load_newest(run.directory)):
            return margins
    return None


def render_stresses(verdict: Verdict | None, margins: Margins | None) -> str:
    """Render the verdict's stress test and the margins; nothing without either."""
    html = ""
    if verdict is not None:
        for other, results in verdict.stresses_by_opponent.items():
            html += _render_results(results, name_learned_policy(verdict), other)
    if margins is not None:
        html += f"<p>{e(margins.describe_unchanged())}</p>"
        if cells := margins.list_cells():
            html += render_table(cells[0], cells[1:], "Margins")
    notes = [*(margins.notes if margins else ()), NO_PROOF]
    return html and f'{html}<p class="about">{render_text(" ".join(notes))}</p>'


def _render_results(results: Sequence[StressResult], policy: str, other: str) -> str:
    if all(each.outcome == "not played" for each in results):
        return ""
    rows = [
        [
            str(each.stress),
            "; ".join(dict.fromkeys(filter(None, [each.outcome, each.note, each.violations]))),
            format_number(each.mean),
            format_number(each.other_mean),
            format_interval(each.low, each.high),
            str(each.episodes or DASH),
            DASH if each.unseen_rate is None else f"{100 * each.unseen_rate:.0f} %",
        ]
        for each in results
    ]
    head = ["stress", "outcome", policy, other, "lead (95 % interval)", "episodes", "failure rate not excluded"]
    if not any(each.compares_returns for each in results):
        head, *rows = ([*row[:3], *row[5:]] for row in (head, *rows))
        return render_table(head, rows, "Stress test of the limits")
    return render_table(head, rows, f"Stress test against {other}")


def make_margin_charts(margins: Margins | None) -> list[Chart]:
    """Chart both returns against the size of each perturbation."""
    if margins is None:
        return []
    charts = []
    for index, name in enumerate(margins.ranges):
        results = {each.stress.size: each for each in margins.results if each.stress.name == name}
        results[margins.neutral[name]] = margins.unchanged_result
        measured = {size: each for size, each in results.items() if each.mean is not None}
        sizes = sorted(
            size for size, each in measured.items() if each.other_mean is not None or not each.compares_returns
        )
        x = [100 * size if name in RELATIVE else size for size in sizes]
        ours = [results[size].mean or 0.0 for size in sizes]
        theirs = [results[size].other_mean or 0.0 for size in sizes]
        series = [
            {"name": margins.policy, "hue": 0, "dash": 0, "x": x, "y": ours},
            {"name": margins.controller, "hue": 1, "dash": 1, "x": x, "y": theirs},
        ]
        series = series if margins.unchanged_result.compares_returns else series[:1]
        title = name.removeprefix(f"{ARGUMENTS}.")
        lines = Lines(f"margin-{index}", f"Return by {title}", "reward an episode", {})
        charts.append(frame_lines(lines, split_name(name)[1] or AXES[name], series))
    return charts
