"""The figure of a comparison, for a paper: the learning curves, and the final test of every run. Needs matplotlib."""

from __future__ import annotations

import io
import textwrap
from typing import TYPE_CHECKING

import numpy as np

from slipstream.errors import ConfigError
from slipstream.tools.compare.curves import list_learning_charts
from slipstream.tools.compare.statistics import GridResult
from slipstream.tools.compare.tables import name_measure
from slipstream.tools.report.charts import Chart

if TYPE_CHECKING:
    from matplotlib.axes import Axes
    from matplotlib.figure import Figure

FORMATS = ("svg", "pdf", "png")
NEEDS_MATPLOTLIB = "the figure needs matplotlib: pip install 'slipstream-rl[compare]'"
COLOURS = ("#0072b2", "#d55e00", "#009e73", "#cc79a7", "#e69f00", "#56b4e9", "#000000")  # of Okabe and Ito
DASHES = ("-", "--", "-.", ":")  # for print in grey
PANEL_INCHES = 3.3
HEIGHT_INCHES = 3.0
ROW_INCHES = 0.3  # of a configuration in the last panel
DOTS_PER_INCH = 200
LEGEND_COLUMNS = 5
LABEL_CHARACTERS = 24
STYLE = {
    "font.size": 9,
    "axes.titlesize": 10,
    "axes.spines.top": False,
    "axes.spines.right": False,
    "text.parse_math": False,  # the user's names may have dollar signs
    "text.usetex": False,
    "pdf.fonttype": 42,  # publishers refuse Type 3 fonts
    "svg.fonttype": "none",
}


def draw_figure(c: GridResult, is_shown: bool = False) -> Figure:
    """Draw the figure. One that `is_shown` belongs to pyplot, so a notebook or a window can show it.

    Raises:
        ConfigError: matplotlib is missing.
    """
    try:
        import matplotlib
        from matplotlib.figure import Figure
    except ImportError:
        raise ConfigError(NEEDS_MATPLOTLIB) from None
    drawn = list_learning_charts(c)
    size = PANEL_INCHES * (len(drawn) + 1), max(HEIGHT_INCHES, 1 + ROW_INCHES * len(c.cells))
    with matplotlib.rc_context(STYLE):
        figure = _open_shown_figure(size) if is_shown else Figure(size, layout="constrained")
        *panels, last = figure.subplots(1, len(drawn) + 1, squeeze=False)[0]
        for axes, chart in zip(panels, drawn, strict=True):
            _draw_curves(axes, chart)
        _draw_final_tests(last, c)
        if drawn:
            names = [series["name"] for series in drawn[0]["series"]]
            figure.legend(panels[0].lines, names, loc="outside lower center", ncols=LEGEND_COLUMNS, frameon=False)
    return figure


def render_figure_files(c: GridResult) -> dict[str, bytes]:
    """Return the contents of a file in each format; raises as `draw_figure`."""
    figure = draw_figure(c)
    import matplotlib

    files = {}
    with matplotlib.rc_context(STYLE):
        for kind in FORMATS:
            buffer = io.BytesIO()
            figure.savefig(buffer, format=kind, dpi=DOTS_PER_INCH)
            files[kind] = buffer.getvalue()
    return files


def _open_shown_figure(size: tuple[float, float]) -> Figure:
    from matplotlib import pyplot

    from slipstream.tools.notebook.cell_figure import CellFigure

    figure: Figure = pyplot.figure(figsize=size, layout="constrained", FigureClass=CellFigure)
    return figure


def _choose_colour(hue: int) -> str:
    return COLOURS[hue % len(COLOURS)]


def _draw_curves(axes: Axes, chart: Chart) -> None:
    from matplotlib.ticker import EngFormatter

    for series in chart["series"]:
        x = series["x"]
        if series.get("faint"):
            axes.plot(x, series["y"], color="grey", linestyle=":", linewidth=0.8)
            continue
        colour = _choose_colour(series["hue"])
        marker = "o" if x[0] == x[-1] else ""
        dashes = DASHES[series["hue"] % len(DASHES)]
        axes.plot(x, series["y"], color=colour, linestyle=dashes, linewidth=1.4, marker=marker, markersize=4)
        if "low" in series:
            axes.fill_between(x, series["low"], series["high"], color=colour, alpha=0.18, linewidth=0)
    axes.set_title(chart["title"], loc="left")
    axes.set_xlabel(chart["x"])
    axes.set_ylabel(chart["unit"])
    axes.set_xlim(left=0)
    axes.locator_params("x", nbins=5)
    if axes.get_xlim()[1] > 1000:
        axes.xaxis.set_major_formatter(EngFormatter(sep=""))


def _draw_final_tests(axes: Axes, c: GridResult) -> None:
    """A dot for each seed, and a diamond for the mean with its 95 % interval."""
    for row, standing in enumerate(c.ranking):
        if standing.mean is None:
            continue
        colour = _choose_colour(c.cells.index(standing.name))
        means = [run.test.mean for run in c.select_runs(standing.name) if run.test]
        axes.plot(means, np.full(len(means), row + 0.18), "o", color=colour, alpha=0.5, markersize=3.5)
        margin = None if standing.high is None else standing.high - standing.mean
        axes.errorbar([standing.mean], [row], xerr=margin, fmt="D", color=colour, markersize=5, capsize=3)
    axes.set_yticks(range(len(c.cells)), [textwrap.fill(each.name, LABEL_CHARACTERS) for each in c.ranking])
    axes.set_ylim(len(c.cells) - 0.5, -0.5)
    axes.set_title(name_measure(c).capitalize(), loc="left")
    axes.set_xlabel("seeds; mean with its 95 % interval", size=8)
    axes.locator_params("x", nbins=5)
