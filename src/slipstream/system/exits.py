"""`sys.exit()` in the user's simulator or controller, which is an error of that code and not the end of the program."""

from __future__ import annotations

import signal
import traceback
from bdb import BdbQuit

USER_ERRORS = (Exception, SystemExit)  # what a call of the user's code may raise


class ExitCalled(RuntimeError):
    """The user's code has tried to end its process."""


def convert_exit(error: Exception | SystemExit) -> Exception:
    """Return an ordinary exception for one of `USER_ERRORS`; raise an exit that a signal has asked for."""
    if not isinstance(error, SystemExit):
        return error
    frames = [frame for frame, _ in traceback.walk_tb(error.__traceback__)]
    if any(frame.f_code is code for code in _list_handler_codes() for frame in frames):
        raise error
    if frames and frames[-1].f_globals.get("__name__") == "pdb":  # as it quits from Python 3.14 on
        return BdbQuit()
    argument = "" if error.code is None else repr(error.code)
    caller = frames[-1].f_code.co_qualname if frames else "it"
    return ExitCalled(f"{caller} has called sys.exit({argument})").with_traceback(error.__traceback__)


def _list_handler_codes() -> list[object]:
    # A handler may also be a number, a built-in function or None, which have no code.
    return [getattr(signal.getsignal(number), "__code__", None) for number in signal.valid_signals()]
