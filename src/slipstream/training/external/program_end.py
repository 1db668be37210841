"""Lets an agent keep its run however the program ends: at its last line, or by SIGTERM or SIGHUP."""

from __future__ import annotations

import atexit
import signal
import threading
from collections.abc import Callable

from slipstream.system.signals import HANGUP

SIGNALS = (signal.SIGTERM, *HANGUP)
_closers: set[Callable[[], object]] = set()


def call_at_end(close: Callable[[], object]) -> None:
    """Register `close` to be called at exit. A signal that the program does not handle becomes an orderly exit."""
    _closers.add(close)
    atexit.register(close)
    _replace_handlers(signal.SIG_DFL, _exit)


def cancel_call(close: Callable[[], object]) -> None:
    """Undo `call_at_end`."""
    _closers.discard(close)
    atexit.unregister(close)
    if not _closers:
        _replace_handlers(_exit, signal.SIG_DFL)


def _replace_handlers(old: object, new: Callable[[int, object], None] | signal.Handlers) -> None:
    for number in SIGNALS if threading.current_thread() is threading.main_thread() else ():
        if signal.getsignal(number) is old:
            signal.signal(number, new)


def _exit(number: int, frame: object) -> None:
    if number in HANGUP:  # both the shell and the kernel send it
        signal.signal(number, signal.SIG_IGN)
    raise SystemExit(128 + number)
