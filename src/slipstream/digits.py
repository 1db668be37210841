"""Returns as text, in any unit."""

from __future__ import annotations

import math

MAX_PLAIN = 1e10


def format_figure(value: float, decimals: int = 1) -> str:
    """A number with at least these decimals and three significant digits: 475.0, 0.250, 3.10e-06, 1.20e+26."""
    if not value or not math.isfinite(value):
        return f"{value:z.{decimals}f}"
    needed = 2 - math.floor(math.log10(abs(value)))
    return f"{value:.{max(decimals, needed)}f}" if needed <= 6 and abs(value) < MAX_PLAIN else f"{value:.2e}"
