"""Times several variants in turns."""

from __future__ import annotations

import time
from collections.abc import Callable
from typing import Any

TURN = 0.02  # seconds of a turn at least, if calls are shorter


def timed(sides: dict[Any, Callable[[], Any]], rows: int, repeats: int) -> dict[Any, list[float]]:
    """Milliseconds a row of each side, per repeat."""
    calls = {}
    for name, f in sides.items():
        f()
        begun = time.perf_counter()
        f()
        calls[name] = max(1, int(TURN / (time.perf_counter() - begun)))
    found: dict[Any, list[float]] = {name: [] for name in sides}
    order = list(sides)
    for _ in range(repeats):
        order.append(order.pop(0))
        for name in order:
            f, n = sides[name], calls[name]
            begun = time.perf_counter()
            for _ in range(n):
                f()
            found[name].append((time.perf_counter() - begun) / n / rows * 1e3)
    return found
