"""The report's charts in matplotlib, and the report itself under a cell."""

from __future__ import annotations

import html
import math
import os
from collections.abc import Sequence
from pathlib import Path
from typing import TYPE_CHECKING

from slipstream.errors import ConfigError, unknown
from slipstream.tools.report import charts
from slipstream.tools.report.charts import Chart
from slipstream.tools.report.episode import plot_episode
from slipstream.tools.report.race import make_race_chart
from slipstream.tools.report.returns import frame_returns
from slipstream.tools.report.run_files import RunFiles, read_run
from slipstream.tools.report.write import report
from slipstream.watch.terminal import is_in_notebook

if TYPE_CHECKING:
    from matplotlib.axes import Axes
    from matplotlib.figure import Figure

PANELS, COLUMNS = 4, 2
PANEL_INCHES = 5.0, 2.8
FRAME_PIXELS = 700


def plot_run(directory: Path, names: Sequence[str]) -> Figure:
    """See `Result.plot`."""
    try:
        from matplotlib import pyplot

        from slipstream.tools.notebook.cell_figure import CellFigure
    except ImportError:
        raise ConfigError("plot: needs matplotlib: pip install 'slipstream-rl[notebook]'") from None
    drawn = [chart for chart in _choose_charts(read_run(directory), names) if chart is not None]
    if not drawn:
        raise ConfigError(f"plot: {directory} has nothing to plot, as no episode has ended")
    columns = min(COLUMNS, len(drawn))
    rows = math.ceil(len(drawn) / columns)
    size = columns * PANEL_INCHES[0], rows * PANEL_INCHES[1]
    figure: Figure = pyplot.figure(figsize=size, layout="constrained", FigureClass=CellFigure)
    with pyplot.rc_context({"text.parse_math": False}):  # the user's names may have dollar signs
        for number, chart in enumerate(drawn, 1):
            _draw_chart(figure.add_subplot(rows, columns, number), chart)
    return figure


def _choose_charts(run: RunFiles, names: Sequence[str]) -> list[Chart | None]:
    episode = {chart["title"]: chart for chart in plot_episode(run)}

    def make_chart(name: str) -> Chart | None:
        if name in episode:
            return episode[name]
        if name not in (known := [*episode, "return", *run.metrics.columns]):
            raise unknown("plot", name, known)
        chart = charts.make_line_chart(charts.Lines(name, name, "", {name: "in training"}), {"": [run]})
        return frame_returns(chart, [run]) if name == "return" else chart

    if names:
        return [make_chart(name) for name in names]
    learning = make_race_chart(run.budget, run.is_game)
    if learning is None and run.is_game:
        groups = {"": [run]}
        learning = charts.make_match_charts(groups)[0] or charts.make_line_chart(charts.SELF_PLAY_RETURN, groups)
    return [learning or make_chart("return"), *episode.values()][:PANELS]


def _draw_chart(axes: Axes, chart: Chart) -> None:
    for series in chart["series"]:
        style = "o" if len(series["x"]) == 1 else "--" if series["dash"] else "-"
        axes.plot(series["x"], series["y"], style, color=f"C{series['hue']}", linewidth=1.3, label=series["name"])
    if "floor" in chart:
        top = max(max(series["y"]) for series in chart["series"])
        axes.set_ylim(chart["floor"], top + 0.05 * (top - chart["floor"]))
    axes.set_title(chart["title"], size=10, loc="left")
    axes.set_xlabel(chart["x"])
    axes.locator_params("x", nbins=5)
    axes.spines[["top", "right"]].set_visible(False)
    axes.legend(fontsize=8, edgecolor="none")


def show_report(directory: Path, out: str | os.PathLike[str] | None) -> Path:
    """See `Result.report`."""
    file = report([directory], out)
    if is_in_notebook():
        from IPython.display import display

        # A link within an embedded page would otherwise lead to the notebook's own address.
        page = html.escape(file.read_text(encoding="utf-8").replace('href="#', 'href="about:srcdoc#'))
        frame = f'<iframe sandbox="allow-scripts" width="100%" height="{FRAME_PIXELS}" srcdoc="{page}"></iframe>'
        display({"text/html": frame, "text/plain": str(file)}, raw=True)  # type: ignore[no-untyped-call]
    return file
