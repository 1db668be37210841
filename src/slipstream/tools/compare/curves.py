"""The charts of a comparison as plain data, which its page and its figure both draw."""

from __future__ import annotations

from collections.abc import Callable

import numpy as np

from slipstream.config.values import Json
from slipstream.tools.compare.statistics import Array, GridResult, Measured
from slipstream.tools.compare.tables import join_with_and, list_opponents
from slipstream.tools.report import charts
from slipstream.tools.report.charts import PHASES, Chart, Lines

AXES = {"steps": ("steps", "environment steps"), "wall": ("time", "seconds of training")}  # for the title, and the unit
OVER_SEEDS = "The interquartile mean over seeds, with its 95 % interval; a run that has ended keeps its last value."
Curve = tuple[Array, Array]


def list_learning_charts(c: GridResult) -> list[Chart]:
    """Chart the learning by steps and by time: the return in training, or in a game the score in matches."""
    make_chart = _chart_scores if c.is_game else _chart_returns
    return [chart for against in AXES if (chart := make_chart(c, against)) is not None]


def list_cost_charts(c: GridResult) -> list[Chart]:
    """Chart the phases of the workers' time, and the staleness of their gradients."""
    cells = {cell: c.select_runs(cell) for cell in c.cells}
    seconds = {cell: [sum(r.phases[name] for r in runs) for name in PHASES] for cell, runs in cells.items()}
    phases = {cell: [100 * part / sum(parts) for part in parts] for cell, parts in seconds.items() if any(parts)}
    found = [
        charts.chart_staleness({cell: [r.staleness_histogram for r in runs] for cell, runs in cells.items()}),
        charts.stack_phases(phases, charts.PHASE_NAMES, "") if phases else None,
    ]
    return [chart for chart in found if chart is not None]


def _chart_returns(c: GridResult, against: str) -> Chart | None:
    series = _list_series(c, lambda run: (np.array(run.curve[against]), np.array(run.curve["return"])))
    if not series:
        return None
    if c.has_reached_target:  # one that is far above all curves would flatten them
        ends = [min(each["x"][0] for each in series), max(each["x"][-1] for each in series)]
        series.append({"name": "target", "hue": len(c.cells), "dash": 1, "faint": 1, "x": ends, "y": [c.target] * 2})
    word, unit = AXES[against]
    about = f"In training, with exploration. {OVER_SEEDS}"
    return charts.frame_lines(
        Lines(f"return-{word}", f"Return by {word}", "mean return", {}, about=about), unit, series
    )


def _chart_scores(c: GridResult, against: str) -> Chart | None:
    opponents = list_opponents(c)
    series = _list_series(c, lambda run: _read_scores(run, opponents, against))
    if not series:
        return None
    word, unit = AXES[against]
    about = f"Against {join_with_and(opponents)}; the last point is the final test. {OVER_SEEDS}"
    spec = Lines(f"score-{word}", f"Score in matches by {word}", "share of points", {}, about=about)
    return charts.frame_lines(spec, unit, series)


def _read_scores(run: Measured, opponents: list[str], against: str) -> Curve:
    """Average over the opponents, where training has met all of them."""
    if run.test is None:
        return np.empty(0), np.empty(0)
    end = run.total_steps if against == "steps" else run.total_seconds
    curves = [run.scores.get(name, {against: [], "score": []}) for name in opponents]
    by_moment = [dict(zip(curve[against], curve["score"], strict=True)) for curve in curves]
    moments = [moment for moment in by_moment[0] if moment < end and all(moment in each for each in by_moment)]
    scores = [np.mean([each[moment] for each in by_moment]) for moment in moments]
    return np.array([*moments, end]), np.array([*scores, np.mean(list(run.test.scores.values()))])


def _list_series(c: GridResult, read_curve: Callable[[Measured], Curve]) -> list[Json]:
    series = []
    for hue, cell in enumerate(c.cells):
        runs = c.select_runs(cell)
        known = [curve for curve in map(read_curve, runs) if len(curve[0])]
        if known:
            name = cell if len(known) == len(runs) else f"{cell} [{len(known)} of {len(runs)} runs]"
            series.append({"name": name, "hue": hue, "dash": 0} | charts.make_curve(known))
    return series
