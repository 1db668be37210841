"""Draw the margins of runs with one controller, after `slipstream stress` of each (extra `plot`).

python -m benchmarks.learning.margin_picture runs/fragile runs/robust --out docs/images/margins.png
"""

from __future__ import annotations

import argparse
from pathlib import Path

from matplotlib.figure import Figure

from slipstream.tools.report.stress import make_margin_charts
from slipstream.tools.stress.margins import read_margins


def main() -> None:
    """Draw one plot for each perturbation."""
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("runs", nargs="+", type=Path)
    parser.add_argument("--out", type=Path, required=True)
    arguments = parser.parse_args()
    plots = list(zip(*(make_margin_charts(read_margins(run)) for run in arguments.runs), strict=True))
    figure = Figure((4.2 * len(plots), 3), dpi=100, layout="constrained")
    for axes, charts in zip(figure.subplots(1, len(plots), squeeze=False)[0], plots, strict=True):
        for run, chart in zip(arguments.runs, charts, strict=True):
            axes.plot(chart["series"][0]["x"], chart["series"][0]["y"], marker=".", label=run.name)
        controller = charts[-1]["series"][1]
        axes.plot(controller["x"], controller["y"], "k--", marker=".", label=controller["name"])
        axes.set(title=charts[0]["title"], xlabel=charts[0]["x"], ylabel="mean return")
        if all(isinstance(size, int) or size.is_integer() for size in controller["x"]):
            axes.set_xticks(controller["x"])
    figure.axes[-1].legend(frameon=False)
    figure.savefig(arguments.out)


if __name__ == "__main__":
    main()
