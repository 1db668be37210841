"""Ctrl-C and SIGTERM ask for a clean end."""

from __future__ import annotations

import signal
import threading
from collections.abc import Callable, Iterator
from contextlib import contextmanager


@contextmanager
def stop_signals(again: Callable[[list[str]], None] | None = None) -> Iterator[list[str]]:
    """Names of the signals that have come. Outside the main thread none do.

    Args:
        again: called with them when one comes that is not the first.
    """
    came: list[str] = []
    if threading.current_thread() is not threading.main_thread():
        yield came
        return

    def handler(number: int, frame: object) -> None:
        came.append(signal.Signals(number).name)
        if again is not None and len(came) > 1:
            again(came)

    before = {s: signal.signal(s, handler) for s in (signal.SIGINT, signal.SIGTERM)}
    try:
        yield came
    finally:
        for number, old in before.items():
            signal.signal(number, old)
