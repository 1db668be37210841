"""Entry of the `slipstream` command: starts the launcher before anything slow is imported."""

from __future__ import annotations

import gc
import os
import signal
import sys
import traceback
import warnings
from contextlib import suppress
from typing import Any

from slipstream.cli.json_output import keep_apart
from slipstream.system.frozen_imports import freeze_imports
from slipstream.system.process_state import inherit_process_state


def _leave(number: int, frame: object) -> None:
    """Exit quietly on Ctrl-C during the imports."""
    os._exit(128 + number)


def _interrupt(number: int, frame: object) -> None:
    """Ctrl-C and SIGTERM alike unwind the command; training has its own handler."""
    raise KeyboardInterrupt(signal.Signals(number).name)


def _is_own_warning() -> bool:
    """Tell whether `warning.warn` is running, which names the first place outside the package."""
    return any(frame.f_globals.get("__name__") == "slipstream.warning" for frame, _ in traceback.walk_stack(None))


def _shorten_own_warnings() -> None:
    """A place in Slipstream's source tells the user nothing. Other warnings keep theirs."""
    format_fully = warnings.formatwarning
    package = os.path.dirname(__file__) + os.sep

    def format_warning(message: object, category: type[Warning], file: str, *rest: Any, **named: Any) -> str:
        if category is UserWarning and (file.startswith(package) or _is_own_warning()):
            return f"warning: {message}\n"
        return format_fully(str(message), category, file, *rest, **named)

    warnings.formatwarning = format_warning  # type: ignore[assignment]


def main() -> None:
    """Run the command line."""
    for number in (signal.SIGINT, signal.SIGTERM):
        signal.signal(number, _leave)
    gc.set_threshold(50_000, 20, 100)  # garbage collection during the imports would take 0.3 s
    arguments = sys.argv[1:]
    del sys.argv[1:]  # a simulator that parses them would find other values in each command
    inherit_process_state()
    _shorten_own_warnings()
    with suppress(OSError):  # the working directory may have been deleted
        sys.path.append(os.getcwd())  # finds `mypackage:MyEnv-v0` in the working directory, as `python -m` does
    if "--json" in arguments:
        keep_apart()
    for stream in (sys.stdout, sys.stderr):
        stream.reconfigure(errors="replace")  # type: ignore[union-attr]  # a terminal that lacks a letter shows `?`
    launcher = None
    command = arguments[0].lower() if arguments else ""
    shows_help = bool({"-h", "--help"} & set(arguments))
    if command in ("replay", "eval", "watch", "play", "arena", "export", "serve"):  # these use small batches
        from slipstream.config.machine import SINGLE_THREADED

        # Set before NumPy and torch load: spinning BLAS threads starve each other on a busy machine.
        os.environ.update(SINGLE_THREADED)
    elif command in ("train", "resume") and not shows_help:
        from slipstream.errors import SlipstreamError
        from slipstream.processes.launcher import Launcher
        from slipstream.system.processes import CAN_FORK

        if CAN_FORK:
            try:
                launcher = Launcher()  # it imports the workers' code meanwhile
            except SlipstreamError as e:
                print(f"slipstream: {e}", file=sys.stderr)
                sys.exit(e.exit_code)
        with freeze_imports():
            import slipstream.cli.train
            import slipstream.training.train  # noqa: F401
    if not shows_help:
        import numpy  # noqa: F401  # under the later handler, its C code would turn Ctrl-C into an ImportError
    from slipstream.cli.main import run

    try:
        for number in (signal.SIGINT, signal.SIGTERM):
            signal.signal(number, _interrupt)
        code = run(arguments, launcher)
        sys.stdout.flush()
        sys.stderr.flush()
    except KeyboardInterrupt as e:  # just before or after `run` handles it
        code = 128 + signal.Signals[str(e)]
    os._exit(code)  # everything is closed, and unloading the libraries would take half a second


if __name__ == "__main__":
    main()
