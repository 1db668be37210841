"""A job in a worker process: its output, its execution, and the error that it leaves for the parent."""

from __future__ import annotations

import faulthandler
import io
import json
import os
import sys
import traceback
from contextlib import suppress
from pathlib import Path
from typing import Any

from slipstream.system import orphans, signals
from slipstream.system.allocator import keep_freed_memory
from slipstream.system.files import open_descriptor
from slipstream.system.process_state import apply_process_state
from slipstream.system.resources import read_own_clock

_loading_seconds: list[float] = []


def get_loading_seconds() -> float:
    """Return the time that this process has taken to unpickle its job, which imports the user's modules."""
    return sum(_loading_seconds)


def execute_job(job: dict[str, Any]) -> None:
    """Do one job in this process and end it; an error is left in a file for the parent."""
    code = 1
    try:
        redirect_output(job["output"])
        for stream in (sys.stdout, sys.stderr):
            if isinstance(stream, io.TextIOWrapper):
                stream.reconfigure(encoding="utf-8", errors="backslashreplace", line_buffering=True)
        faulthandler.enable()
        signals.accept_signal(signals.DUMP)
        sys.path[:] = job["path"]
        os.environ[orphans.OWNER] = str(os.getpid())
        keep_freed_memory()
        import cloudpickle

        begun = read_own_clock()
        apply_process_state(job["state"])
        function, args = cloudpickle.loads(job["call"])
        _loading_seconds[:] = [read_own_clock() - begun]
        function(*args)
        code = 0
    except BaseException as e:
        leave_error(job["error"], e)
    finally:
        with suppress(Exception):
            sys.stdout.flush()
            sys.stderr.flush()
        os._exit(code)  # no clean-up of what the launcher had opened


def redirect_output(file: str) -> None:
    """Append this process's standard output and standard error to a file."""
    descriptor = open_descriptor(file, append=True)
    os.dup2(descriptor, 1)
    os.dup2(descriptor, 2)
    os.close(descriptor)


def leave_error(file: str, e: BaseException) -> None:
    """Write an exception where `supervise` finds it."""
    from slipstream.errors import ConfigError, RunFailed, TooManyCopies, limit_of

    kinds = {"config": ConfigError, "copies": TooManyCopies, "failed": RunFailed}
    kind = next((name for name, of_kind in kinds.items() if isinstance(e, of_kind)), "raised")
    text, message = "".join(traceback.format_exception(e)), str(e)
    if isinstance(e, TooManyCopies):  # its type adds the advice again
        message = e.args[0]
    modules = [frame.f_globals.get("__name__") for frame, _ in traceback.walk_tb(e.__traceback__)]
    if modules[-1:] in (["bdb"], ["pdb"]):  # it quits by BdbQuit, and from Python 3.14 by SystemExit
        from slipstream.envs.core.failures import DEBUGGER

        kind, message = "config", DEBUGGER
    if limit := limit_of(e):  # to try again would change nothing
        kind, message = "failed", limit
    with suppress(OSError):
        Path(file).write_text(json.dumps({"kind": kind, "message": message, "traceback": text}), encoding="utf-8")
