"""Ctrl-C, SIGTERM and SIGHUP ask for a clean end, and SIGUSR1 and SIGUSR2 for a checkpoint."""

from __future__ import annotations

import math
import os
import signal
import threading
import time
from collections.abc import Callable, Iterator
from contextlib import contextmanager

from slipstream.system import signals
from slipstream.system.ray_job import find_ray_job

WAITING_FRACTION = 0.25  # of the time between a signal and the kill; the rest is for the checkpoint
_hurry_at: list[float] = []  # for the runs of all threads; one for each signal


def is_kill_near() -> bool:
    """Tell whether a stopped run must wait no longer for its workers, as Ray is about to kill its job."""
    return time.monotonic() > min(_hurry_at, default=math.inf)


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
        if job := find_ray_job():
            _hurry_at.append(time.monotonic() + WAITING_FRACTION * job.stop_seconds)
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
        _hurry_at.clear()
