"""Entry of the `slipstream` command: starts the launcher before anything slow is imported."""

from __future__ import annotations

import gc
import os
import signal
import sys
from contextlib import suppress
from typing import Any

from slipstream.commands.json_output import keep_apart


def _leave(number: int, frame: Any) -> None:
    """Ctrl-C while modules are imported: nothing has begun."""
    os._exit(128 + number)


def _interrupt(number: int, frame: Any) -> None:
    """Ctrl-C and SIGTERM alike unwind the command; training has its own handler."""
    raise KeyboardInterrupt(signal.Signals(number).name)


def main() -> None:
    """Run the command line."""
    if sys.platform == "win32":
        from slipstream.errors import WINDOWS

        print(f"slipstream: {WINDOWS}", file=sys.stderr)
        sys.exit(2)
    for number in (signal.SIGINT, signal.SIGTERM):
        signal.signal(number, _leave)
    gc.set_threshold(50_000, 20, 100)  # looking for garbage among what is imported takes 0.3 s
    arguments = sys.argv[1:]
    with suppress(OSError):  # a directory that is gone
        sys.path.append(os.getcwd())  # `mypackage:MyEnv-v0` is found where the command is given, as by `python -m`
    if "--json" in arguments:
        keep_apart()
    for stream in (sys.stdout, sys.stderr):
        stream.reconfigure(errors="replace")  # type: ignore[union-attr]  # a terminal that lacks a letter shows `?`
    launcher = None
    if arguments[:1] in (["replay"], ["eval"], ["watch"], ["play"], ["arena"], ["export"]):  # few rows at a time
        from slipstream.config.machine import SINGLE_THREADED

        # before NumPy and torch are loaded: as in workers; threads that wait for each other starve on a busy machine
        os.environ.update(SINGLE_THREADED)
    elif arguments[:1] in (["train"], ["resume"]) and not {"-h", "--help"} & set(arguments):
        from slipstream.errors import SlipstreamError
        from slipstream.training.processes.launcher import Launcher

        if sys.platform == "linux":
            try:
                launcher = Launcher()  # imports torch while options are read here
            except SlipstreamError as e:
                print(f"slipstream: {e}", file=sys.stderr)
                sys.exit(e.exit_code)
    from slipstream.commands.cli import run

    try:
        for number in (signal.SIGINT, signal.SIGTERM):
            signal.signal(number, _interrupt)
        code = run(arguments, launcher)
        sys.stdout.flush()
        sys.stderr.flush()
    except KeyboardInterrupt as e:  # in the moment before `run` looks after it, or after
        code = 128 + signal.Signals[str(e)]
    os._exit(code)  # everything is closed; taking down the imported libraries costs half a second


if __name__ == "__main__":
    main()
