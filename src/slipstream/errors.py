"""The errors a user can cause, and the sentences that explain them."""

from __future__ import annotations

import difflib
import errno
import re
import reprlib
import signal
import sys
import traceback
from collections.abc import Iterable, Iterator
from contextlib import contextmanager

from slipstream.system.desktop import join_command

LONGEST_LINE = 1_500  # characters of a line of a ConfigError
USER_ERRORS = (Exception, SystemExit)  # what a call of the user's code may raise


class SlipstreamError(Exception):
    """Base of every error whose message is meant for the user; the CLI prints it and exits."""

    exit_code = 1


class ConfigError(SlipstreamError):
    """The request cannot be carried out as given. Exit code 2, nothing was started."""

    exit_code = 2

    def __str__(self) -> str:
        return "\n".join(_elide_middle(line, LONGEST_LINE) for line in super().__str__().split("\n"))


class ArgumentError(ConfigError, ValueError):
    """An invalid constructor argument; also a ValueError."""


class EnvArgumentError(ConfigError):
    """The environment's constructor does not take the given arguments."""


class AgentSpacesDiffer(ConfigError):
    """Agents that are to share a network have different spaces."""


class RunFailed(SlipstreamError):
    """A run that had started had to end. What was trained is in its last checkpoint."""


class TooManyCopies(RunFailed):
    """A further copy of the environment cannot be opened beside those that are."""

    def __str__(self) -> str:
        cause = self.args[0].rstrip(".\n")
        return f"{cause}. If only so many can exist, as with licences, max_envs limits the copies of all processes"


class Interrupted(SlipstreamError):
    """The user stopped the run (Ctrl-C or SIGTERM); it was checkpointed first."""

    exit_code = 130
    signal = "SIGINT"
    """The name of the signal."""

    @classmethod
    def by(cls, signal: str | KeyboardInterrupt | Interrupted, consequence: str) -> Interrupted:
        """Build the error for a signal, given by its name or by what it has raised."""
        if not isinstance(signal, str):
            signal = signal.signal if isinstance(signal, Interrupted) else next(iter(signal.args), "SIGINT")
        error = cls(f"stopped by {signal}{consequence}")
        error.signal = str(signal)
        return error


LIMITS = {
    errno.EMFILE: "more files than a process may have open here (`ulimit -n`)",
    errno.ENFILE: "more files than the whole system may have open (fs.file-max)",
    errno.EAGAIN: "more processes or threads than a user may have here (`ulimit -u`, or the container's pids limit)",
    errno.ENOMEM: "more memory than there is, or than this process may have (`ulimit -v`, or the container's limit)",
}
"""What the system has run out of, by error number; a smaller run or a higher limit helps."""
GPU_IS_FULL = re.compile(r"(CUDA|HIP|MPS)[\w :]* (out of memory|CUBLAS_STATUS_ALLOC_FAILED)")


def limit_of(error: BaseException) -> str | None:
    """The sentence for an error by which the system says that a limit is reached; None for any other."""
    if type(error).__name__ == "OutOfMemoryError" or (
        isinstance(error, RuntimeError) and GPU_IS_FULL.match(str(error))
    ):
        return (
            f"the GPU is out of memory ({format_one_line(error, 200)}); use smaller minibatches (algo.minibatches or "
            "replay.batch), fewer steps on the device (workers, copies, algo.rollout_steps or algo.replay_rollouts), "
            "a smaller network, or --device cpu"
        )
    number = error.errno if isinstance(error, OSError) else None
    if (
        isinstance(error, MemoryError)
        or "failed to map segment" in str(error)
        or (isinstance(error, RuntimeError) and "DefaultCPUAllocator" in str(error))
    ):  # a library that could not be loaded
        number = errno.ENOMEM
    elif isinstance(error, RuntimeError) and "start new thread" in str(error):
        number = errno.EAGAIN
    return None if number not in LIMITS else f"the run needs {LIMITS[number]}; use fewer --workers, or raise it"


def _elide_middle(text: str, most: int) -> str:
    return text if len(text) <= most else f"{text[: most * 2 // 3]} ... {text[-most // 3 :]}"


def format_one_line(thing: object, most: int = 300) -> str:
    """The text of an error, a space or any other object for a message: one line, without its middle if it is long."""
    return _elide_middle(" ".join(str(thing).split()), most)


def abbreviate_value(value: object) -> str:
    """A value for a message: its `repr` in one short line."""
    short = reprlib.Repr()
    short.maxstring = short.maxother = 120
    return format_one_line(short.repr(value), 160)


@contextmanager
def explain_read_errors(problem: str) -> Iterator[None]:
    """Turn any failure to read a file into one line that begins with `problem`.

    The libraries that parse damaged files raise errors of more kinds than they document.
    """
    try:
        yield
    except ConfigError as e:
        raise type(e)(format_one_line(e, LONGEST_LINE)) from None
    except Exception as e:
        kind = "" if type(e) is ValueError else f"{type(e).__name__}: "
        raise ConfigError(f"{problem} ({kind}{format_one_line(e)})") from None


def quote_shell_word(text: object) -> str:
    """A path or other text as one word of a command that is to be copied into a shell."""
    return join_command([str(text)])


def nearest(name: str, valid: Iterable[str], count: int = 3, cutoff: float = 0.5) -> list[str]:
    """The valid names closest to `name`, nearest first; case is ignored. `cutoff` 0 always finds some."""
    by_lower = {v.lower(): v for v in valid}
    close = difflib.get_close_matches(name[:200].lower(), by_lower, n=count, cutoff=cutoff)
    return [by_lower[c] for c in close]


def unknown(what: str, name: str, valid: Iterable[str]) -> ConfigError:
    """Build an error that names the field, the value and the nearest valid names."""
    names = sorted(valid)
    near = nearest(name, names)
    hint = f" Did you mean {' or '.join(map(repr, near))}?" if near else ""
    shown = ", ".join(names) if len(names) <= 12 else ""
    allowed = f" Valid: {shown}." if shown else ""
    return ConfigError(f"{what}: no such value {abbreviate_value(name)}.{hint}{allowed}")


def format_count(count: int, noun: str) -> str:
    """Write `1 player` or `2 players`."""
    return f"{count:,} {noun}" if count == 1 else f"{count:,} {noun}s"


class ExitCalled(RuntimeError):
    """The user's simulator or controller has called `sys.exit()`, which is its error and ends no program."""


def convert_exit(error: Exception | SystemExit) -> Exception:
    """Return an ordinary exception for one of `USER_ERRORS`; raise an exit that a signal has asked for."""
    if not isinstance(error, SystemExit):
        return error
    frames = [frame for frame, _ in traceback.walk_tb(error.__traceback__)]
    if any(frame.f_code is code for code in _list_handler_codes() for frame in frames):
        raise error
    if frames and frames[-1].f_globals.get("__name__") == "pdb":  # as it quits from Python 3.14 on
        stop: Exception = sys.modules["bdb"].BdbQuit()
        return stop
    argument = "" if error.code is None else repr(error.code)
    caller = frames[-1].f_code.co_qualname if frames else "it"
    return ExitCalled(f"{caller} has called sys.exit({argument})").with_traceback(error.__traceback__)


def _list_handler_codes() -> list[object]:
    # A handler may also be a number, a built-in function or None, which have no code.
    return [getattr(signal.getsignal(number), "__code__", None) for number in signal.valid_signals()]
