"""Starting and ending processes that do not outlive their parent."""

from __future__ import annotations

import ctypes
import os
import signal
import subprocess
import sys
import threading
import time
from collections.abc import Callable, Iterator, Mapping, Sequence
from contextlib import contextmanager, suppress
from typing import IO

from slipstream.system import signals
from slipstream.system.process_state import list_interpreter_flags

if sys.platform == "win32":
    from slipstream.system import windows

CAN_FORK = sys.platform == "linux"  # the system libraries of macOS do not survive a fork
START_SECONDS = 0.0 if CAN_FORK else 3.0  # that a worker's own interpreter is given for its imports
KILLED = -9  # the exit code of a killed process
PR_SET_PDEATHSIG = 1
# Popen takes these as `creationflags`, beside `start_new_session`, to keep Ctrl-C from a process on every system.
OWN_GROUP_FLAGS = 0x200 if sys.platform == "win32" else 0
Stream = IO[bytes] | int | None


class PythonChild(subprocess.Popen[bytes]):
    """A new interpreter that Linux and Windows kill when this process ends; on Linux, when this thread does."""

    def __init__(
        self,
        arguments: Sequence[str],
        environ: Mapping[str, str],
        *,
        stdin: Stream = subprocess.DEVNULL,
        stdout: Stream = None,
        stderr: Stream = None,
    ) -> None:
        program, parent, self.job, self.cpu_seconds = sys.executable, os.getpid(), 0, 0.0
        if sys.platform == "win32" and (interpreter := vars(sys)["_base_executable"]) != program:
            # A virtual environment's python.exe only starts the real one, which would have another pid.
            program, environ = interpreter, {**environ, "__PYVENV_LAUNCHER__": program}
        super().__init__(
            [program, *list_interpreter_flags(), *arguments],
            env=environ,
            stdin=stdin,
            stdout=stdout,
            stderr=stderr,
            creationflags=OWN_GROUP_FLAGS,
            preexec_fn=(lambda: die_with_parent(parent)) if sys.platform == "linux" else None,
        )
        if sys.platform == "win32":
            with suppress(PermissionError):  # it has ended already
                self.job = windows.confine_to_job(self.pid)

    def has_ended(self) -> bool:
        """Poll the process. Except on Windows, `cpu_seconds` then has its time and that of its reaped descendants."""
        if sys.platform != "win32" and self.returncode is None:
            ended, status, used = os.wait4(self.pid, os.WNOHANG)
            if ended:
                self.returncode, self.cpu_seconds = os.waitstatus_to_exitcode(status), used.ru_utime + used.ru_stime
            return bool(ended)
        return self.poll() is not None

    def terminate(self) -> None:
        """Send SIGTERM, on which a run saves a checkpoint."""
        try:
            if self.poll() is None:
                signals.send_signal(self.pid, signal.SIGTERM)
        except ProcessLookupError:
            self.kill()

    def close(self) -> None:
        """Kill the process; on Windows, also what it has started."""
        self.kill()
        self.wait()
        if sys.platform == "win32" and self.job:
            windows.close_handle(self.job)
            self.job = 0


@contextmanager
def hold_stop_signals() -> Iterator[None]:
    """Block Ctrl-C and SIGTERM, so that a child that starts here gets neither before `leave_signals_to_parent`."""
    if sys.platform == "win32":
        yield
        return
    before = signal.pthread_sigmask(signal.SIG_BLOCK, signals.STOP)
    try:
        yield
    finally:
        signal.pthread_sigmask(signal.SIG_SETMASK, before)


def die_with_parent(parent: int) -> None:
    """End this process when its parent ends. On Windows the job of `PythonChild` does that."""
    if sys.platform == "linux":
        ctypes.CDLL(None).prctl(PR_SET_PDEATHSIG, signal.SIGKILL)
        if os.getppid() != parent:
            os._exit(1)
    elif sys.platform != "win32":
        exit_when(lambda: os.getppid() != parent)


def exit_when(condition: Callable[[], bool]) -> None:
    """End this process within a second of the condition, whatever its main thread does."""

    def watch() -> None:
        while not condition():
            time.sleep(1)
        os._exit(1)

    threading.Thread(target=watch, daemon=True).start()


def kill_process(pid: int) -> None:
    """Kill a process, if it exists."""
    with suppress(OSError):
        os.kill(pid, -KILLED)


def kill_session(leader: subprocess.Popen[bytes]) -> None:
    """Kill a session leader and the processes that it has started."""
    if sys.platform != "win32":
        with suppress(ProcessLookupError):
            os.killpg(leader.pid, signal.SIGKILL)
    elif leader.poll() is None:
        from slipstream.system.orphans import kill_tree

        kill_tree(leader.pid)


def call_after_fork(function: Callable[[], object]) -> None:
    """Register a function that every forked child calls."""
    if sys.platform != "win32":
        os.register_at_fork(after_in_child=function)


def lower_priority(niceness: int, pid: int = 0) -> None:
    """Give a process, by default this one, a smaller fraction of a busy CPU.

    Windows has strict priorities, under which it would starve beside a busy learner; there nothing changes.
    """
    if sys.platform != "win32":
        with suppress(OSError):
            os.setpriority(os.PRIO_PROCESS, pid, os.getpriority(os.PRIO_PROCESS, pid) + niceness)
