"""The `slipstream` command: parses, calls the API, prints."""

from __future__ import annotations

import errno
import os
import pkgutil
import signal
import sys
from typing import TYPE_CHECKING

from slipstream.errors import ConfigError, Interrupted, SlipstreamError, limit_of, nearest
from slipstream.version import describe_version
from slipstream.watch.wrapping import print_wrapped

if TYPE_CHECKING:
    from slipstream.processes.launcher import Launcher

USAGE = """slipstream: asynchronous deep reinforcement learning

Train:
  slipstream check ENV              check an environment, and show the configuration it would be trained with
  slipstream train ENV [options]    train a policy (ENV: a Gymnasium id, file.py:Class, openspiel:NAME, ...)
  slipstream resume RUN [options]   continue a run from its newest checkpoint
  slipstream serve [POLICY]         train on, or answer, simulators that connect over a socket
  slipstream federate ENV           federated learning with Flower, on simulated devices

Use a policy:
  slipstream eval RUN               evaluate a trained policy or your own controller, or compare the two
  slipstream judge RUN              complete the test of a run, and deliver its correction if that wins
  slipstream stress RUN             find the delay, gain, offset and noise up to which a policy beats your controller
  slipstream watch RUN              record a video of a trained policy, or show it in a window
  slipstream export RUN             write a policy file, ONNX, torch, NumPy or a C header
  slipstream arena PLAYER PLAYER    a tournament of a game, with Elo ratings and exploitability
  slipstream play RUN               play a game against a trained policy
  slipstream trust RUN              allow the code that someone else's run names to be imported

Inspect a run:
  slipstream report RUN [RUN ...]   write an HTML report of one or several runs
  slipstream dashboard [RUNS_DIR]   serve live reports of all runs; stop or checkpoint them
  slipstream trace RUN              profile a run: time per phase, the bottleneck, and a timeline
  slipstream replay RUN             deterministic replay: execute a recorded run again, bit for bit
  slipstream diff RUN RUN           find where two recorded runs diverge

Tune and compare:
  slipstream search ENV             hyperparameter tuning with Optuna
  slipstream compare ENV            compare algorithms and update rules over several seeds
  slipstream tune-workers ENV       measure the best numbers of workers and parallel environments

Look things up:
  slipstream envs [WORD]            list the installed environments
  slipstream algos [ALGORITHM]      list algorithms and update rules, or one algorithm's hyperparameters
  slipstream doctor                 check this machine and the installed extras

Each takes --help, and --json for one JSON object on standard output.
"""

COMMANDS = {  # only the module of the command is imported
    "check": "check:run_command",
    "serve": "serve:run_command",
    "eval": "evaluate:run_command",
    "judge": "judge:run_command",
    "stress": "stress:run_command",
    "watch": "watch:run_command",
    "export": "export:run_command",
    "trust": "trust:run_command",
    "replay": "replay:replay_command",
    "trace": "trace:run_trace_command",
    "diff": "replay:run_diff_command",
    "compare": "compare:run_command",
    "search": "search:search_command",
    "tune-workers": "tune_workers:run_command",
    "federate": "federate:main",
    "report": "report:report_command",
    "dashboard": "report:run_dashboard_command",
    "arena": "arena:run_arena_command",
    "play": "arena:play_command",
    "envs": "catalogue:run_envs_command",
    "algos": "catalogue:run_algos_command",
    "doctor": "doctor:run_command",
}


def run(arguments: list[str], launcher: Launcher | None = None) -> int:
    """Run a command and return its exit code. A user's error is one message without a traceback."""
    try:
        code = _dispatch(arguments, launcher)
        sys.stdout.flush()  # a short text is written only now
        return code
    except SlipstreamError as e:
        return _report_error(e)
    except KeyboardInterrupt as e:
        if isinstance(e.__context__, Interrupted):  # a second signal during the cleanup after the first
            return _report_error(e.__context__)
        return 143 if "SIGTERM" in e.args else 130
    except BrokenPipeError:  # the reader of our output has gone (`| head`)
        os.dup2(os.open(os.devnull, os.O_WRONLY), sys.stdout.fileno())
        return 0
    except OSError as e:  # the user can fix these; any other exception is a bug and keeps its traceback
        if limit := limit_of(e):
            print(f"slipstream: {limit}", file=sys.stderr)
            return 1
        if e.errno not in (errno.ENOSPC, errno.EDQUOT, errno.EROFS, errno.EACCES):
            raise
        print(f"slipstream: {e.strerror}" + (f": {e.filename}" if e.filename else ""), file=sys.stderr)
        return 1
    finally:
        if launcher is not None:
            launcher.close()


def _report_error(error: SlipstreamError) -> int:
    """Print the error and return the exit code; signals cannot interrupt the message."""
    stopped = isinstance(error, Interrupted)
    if stopped and signal.getsignal(signal.SIGINT) is not signal.default_int_handler:  # this is the command's process
        for number in (signal.SIGINT, signal.SIGTERM):
            signal.signal(number, signal.SIG_IGN)
    print_wrapped(f"slipstream: {error}", sys.stderr)
    return 128 + signal.Signals[error.signal] if isinstance(error, Interrupted) else error.exit_code


def _dispatch(arguments: list[str], launcher: Launcher | None) -> int:
    if not arguments or arguments[0] in ("-h", "--help", "help"):
        print(USAGE, end="")
        return 0
    if arguments[0] == "--version":
        print(describe_version())
        return 0
    name, rest = arguments[0].lower(), arguments[1:]
    if name == "train" and rest[-1:] in (["-h"], ["--help"]):  # no group follows, so no other word matters
        from slipstream.cli.train_overview import format_overview

        print(format_overview("slipstream train"), end="")
        return 0
    if name in ("train", "resume"):
        from slipstream.cli.train import resume_command, train_command

        return (train_command if name == "train" else resume_command)(rest, launcher)
    if name not in COMMANDS:
        close = nearest(name, [*COMMANDS, "train", "resume"])
        hint = f" Did you mean {close[0]!r}?" if close else ""
        raise ConfigError(f"no command {name!r}.{hint} `slipstream --help` lists them")
    return int(pkgutil.resolve_name(f"slipstream.cli.{COMMANDS[name]}")(rest))
