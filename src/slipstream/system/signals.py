"""The signals of a run's processes. Windows sends none to another process, so a named event and a thread do that."""

from __future__ import annotations

import faulthandler
import functools
import os
import signal
import sys
import threading
from collections.abc import Callable, Iterator
from contextlib import contextmanager, suppress
from pathlib import Path
from types import FrameType

from slipstream.system import pidfd

HANGUP: tuple[signal.Signals, ...]  # the terminal has closed; on Windows, Ctrl-Break
SAVE: tuple[signal.Signals, ...]  # a batch system warns of the end
if sys.platform == "win32":
    from slipstream.system import windows

    HANGUP, SAVE = (signal.SIGBREAK,), ()
    # Only SIGINT ends a sleep there. Ctrl-C does not reach workers, as each has its own process group.
    INTERRUPT, DUMP = signal.SIGINT, signal.SIGABRT

    @functools.cache
    def _relay(number: signal.Signals) -> None:
        event = windows.create_event(f"slipstream-signal-{os.getpid()}-{number.name}")

        def wait() -> None:
            while windows.wait_for_event(event):
                faulthandler.dump_traceback() if number == DUMP else signal.raise_signal(number)

        threading.Thread(target=wait, name=f"slipstream-{number.name}", daemon=True).start()
else:
    HANGUP, SAVE = (signal.SIGHUP,), (signal.SIGUSR1, signal.SIGUSR2)
    INTERRUPT, DUMP = signal.SIGURG, signal.SIGUSR1

STOP = (signal.SIGINT, signal.SIGTERM)


def accept_signal(number: signal.Signals) -> None:
    """Let `send_signal` reach this process. On `DUMP` it writes the stack of each thread to standard error."""
    if sys.platform == "win32":
        _relay(number)
    elif number == DUMP:
        faulthandler.register(DUMP, all_threads=True)


def send_signal(pid: int, number: signal.Signals, is_same: Callable[[], bool] = lambda: True) -> None:
    """Send a signal, if `is_same()` confirms that the pid has not been given to another process.

    Raises:
        ProcessLookupError: the process has ended, or on Windows does not accept the signal.
    """
    if sys.platform == "win32":
        try:
            handle = windows.open_event(f"slipstream-signal-{pid}-{number.name}")
        except FileNotFoundError:
            raise ProcessLookupError(pid) from None
        send, close = windows.set_event, windows.close_handle
    else:
        try:
            handle = pidfd.open_pidfd(pid)
        except OSError:  # macOS or an old kernel; `kill` repeats any other error
            return os.kill(pid, number)
        send, close = functools.partial(pidfd.send_signal, signal=number), os.close
    try:
        if not is_same():
            raise ProcessLookupError(pid)
        send(handle)
    finally:
        close(handle)


@contextmanager
def interruptible(handle: Callable[[FrameType], bool]) -> Iterator[None]:
    """In the main thread, pass `INTERRUPT` to a function, which tells whether the signal was meant for it."""
    if threading.current_thread() is not threading.main_thread():
        yield
        return

    def handle_or_pass_on(number: int, frame: FrameType | None) -> None:
        if not (frame and handle(frame)) and callable(before):
            before(number, frame)

    before = signal.signal(INTERRUPT, handle_or_pass_on)
    try:
        yield
    finally:
        signal.signal(INTERRUPT, before or signal.SIG_DFL)


def interrupt_main_thread() -> None:
    """Send `INTERRUPT` from another thread, so that it also ends a sleep or a wait for a socket."""
    if sys.platform == "win32":
        signal.raise_signal(INTERRUPT)
    else:
        signal.pthread_kill(threading.main_thread().ident or 0, INTERRUPT)


def leave_signals_to_parent(*numbers: signal.Signals) -> None:
    """Survive signals that a terminal or a scheduler sends to every process, unless they are ignored already.

    SIG_IGN would pass to the programs that an environment starts, and they could not be terminated.
    """
    for number in numbers:
        if number in STOP or signal.getsignal(number) is signal.SIG_DFL:
            signal.signal(number, lambda *_: None)
            if sys.platform != "win32":
                signal.siginterrupt(number, False)
    if sys.platform != "win32":
        signal.pthread_sigmask(signal.SIG_UNBLOCK, numbers)


def has_handler(pid: int, number: signal.Signals) -> bool | None:
    """Tell whether a process handles a signal; None where the system does not say."""
    with suppress(OSError):
        for line in (
            Path(f"/proc/{pid}/status").read_text(encoding="utf-8").splitlines() if sys.platform == "linux" else ()
        ):
            if line.startswith("SigCgt:"):
                return bool(int(line.split()[1], 16) >> (number - 1) & 1)
    return None
