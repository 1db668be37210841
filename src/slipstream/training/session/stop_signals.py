"""Ctrl-C, SIGTERM and SIGHUP ask for a clean end, and SIGUSR1 and SIGUSR2 for a checkpoint."""

from __future__ import annotations

import os
import signal
import threading
from collections.abc import Callable, Iterator
from contextlib import contextmanager

from slipstream.system import signals


@contextmanager
def catch_stop_signals(
    again: Callable[[list[str]], None] | None = None, save: Callable[[], None] = lambda: None
) -> Iterator[list[str]]:
    """Catch stop signals, and yield the list of their names. Outside the main thread it stays empty.

    Args:
        again: called with them when one comes that is not the first.
        save: called for SIGUSR1 and SIGUSR2.
    """
    came: list[str] = []
    if threading.current_thread() is not threading.main_thread():
        yield came
        return

    terminals = [fd for fd in (1, 2) if os.isatty(fd)]

    def handle_signal(number: int, frame: object) -> None:
        if number in signals.SAVE:
            save()
            return
        if number in signals.HANGUP:
            for fd in (fd for fd in terminals if not os.isatty(fd)):  # writing to a closed terminal would raise
                os.dup2(os.open(os.devnull, os.O_WRONLY), fd)
            if came:  # both the shell and the kernel send it
                return
        came.append(signal.Signals(number).name)
        if again is not None and len(came) > 1:
            again(came)

    optional = *signals.HANGUP, *signals.SAVE
    unclaimed = [s for s in optional if signal.getsignal(s) is signal.SIG_DFL]  # not by nohup
    before = {s: signal.signal(s, handle_signal) for s in (signal.SIGINT, signal.SIGTERM, *unclaimed)}
    signals.accept_signal(signal.SIGTERM)
    try:
        yield came
    finally:
        for number, old in before.items():
            signal.signal(number, old)
