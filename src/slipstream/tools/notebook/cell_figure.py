"""A figure that a notebook's cell shows once. This module needs matplotlib."""

from __future__ import annotations

from matplotlib import pyplot
from matplotlib.figure import Figure


class CellFigure(Figure):
    """Jupyter shows a cell's last value, and then each open figure. So this one closes as soon as it is shown."""

    def _repr_mimebundle_(self, include: object = None, exclude: object = None) -> None:
        """IPython calls this first, and its own formatters after the result None."""
        if self.canvas.required_interactive_framework is None:  # a window stays open
            pyplot.close(self)
