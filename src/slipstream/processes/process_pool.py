"""Jobs as processes, through the launcher, or as threads of this process: start, pause, kill, and how they ended."""

from __future__ import annotations

import os
import sys
import threading
import time
from collections.abc import Callable
from contextlib import suppress
from dataclasses import dataclass
from pathlib import Path

from slipstream.envs.core.watchdog import is_in_debugger, list_stacks
from slipstream.errors import RunFailed
from slipstream.processes.jobs import leave_error
from slipstream.processes.launcher import Launcher, acquire
from slipstream.processes.solo import SoloProcess
from slipstream.system import orphans, signals
from slipstream.system.files import remove_file
from slipstream.system.process_state import capture_process_state, make_thread_initializer
from slipstream.system.processes import CAN_FORK, KILLED, kill_process


@dataclass
class Ended:
    """The exit of a job: `code` 0 is success, and a negative code is the signal that killed it.

    A job `is_displaced` if it has ended through no fault of its own, as with its node, and is to start elsewhere.
    """

    index: int
    code: int
    is_displaced: bool = False


class ProcessPool:
    """Jobs as processes, forked by a launcher (or one interpreter each where forking is not safe)."""

    def __init__(self, directory: Path, launcher: Launcher | None, solo: bool = not CAN_FORK) -> None:
        self.room, self.solo = directory.absolute() / "workers", solo
        self.room.mkdir(exist_ok=True)
        self.launchers: list[Launcher | SoloProcess] = [] if solo else [launcher or acquire()]
        self.jobs: dict[int, tuple[int, Launcher | SoloProcess]] = {}  # job -> (worker index, launcher)
        self.next = 0

    def start(self, index: int, function: Callable[..., None], *args: object) -> None:
        """Start `function(*args)` as worker `index`."""
        from slipstream.processes.pickling import pickle_job

        remove_file(self.get_error_path(index))
        job = {
            "id": self.next,
            "call": pickle_job((function, args)),
            "path": sys.path,
            "state": capture_process_state(),
            "output": str(self.room / f"{index}.txt"),
            "error": str(self.get_error_path(index)),
        }
        if self.solo:
            self.launchers.append(SoloProcess(job))
        elif self.launchers[-1].process.poll() is not None:
            self.launchers.append(Launcher())
        if isinstance(launcher := self.launchers[-1], Launcher):
            launcher.send(job)
        self.jobs[self.next] = (index, launcher)
        self.next += 1

    def has_torch(self) -> bool:
        """Tell whether new jobs find torch imported, as an earlier one has needed it."""
        return any(isinstance(launcher, Launcher) and launcher.has_torch for launcher in self.launchers)

    def preload_torch(self) -> None:
        """See `Launcher.preload_torch`."""
        if self.launchers and isinstance(launcher := self.launchers[-1], Launcher):
            launcher.preload_torch()

    def get_error_path(self, index: int) -> Path:
        """Return the file in which worker `index` saves its exception."""
        return self.room / f"{index}.error"

    def wait(self, seconds: float) -> None:
        """Sleep between two polls: for so long, or until the launcher reports the start or the end of a job."""
        owner = next((launcher for _, launcher in self.jobs.values()), None)
        if isinstance(owner, Launcher) and not owner.closed:
            owner.wait_for_message(seconds)
        else:
            time.sleep(seconds)

    def poll_ended(self) -> list[Ended]:
        """Return the jobs that ended since the last poll."""
        jobs = []
        for launcher in list(self.launchers):
            for m in launcher.poll_messages():
                if "ended" in m and m["ended"] in self.jobs:
                    index, _ = self.jobs.pop(m["ended"])
                    jobs.append(Ended(index, os.waitstatus_to_exitcode(m["status"])))
            code = launcher.process.poll()
            if code is not None:  # it takes its workers along
                for job, (index, owner) in list(self.jobs.items()):
                    if owner is launcher:
                        del self.jobs[job]
                        jobs.append(Ended(index, code if self.solo else KILLED))
                if self.solo or len(self.launchers) > 1:
                    self.launchers.remove(launcher)
                    launcher.close()
        return jobs

    def get_pid(self, index: int) -> int | None:
        """Return the process id of worker `index`, once it has one."""
        for job, (i, launcher) in self.jobs.items():
            if i == index:
                return launcher.started.get(job)
        return None

    def has_begun(self, index: int) -> bool:
        """Whether worker `index` has been started (the launcher may still be importing)."""
        return self.get_pid(index) is not None

    def list_pids(self) -> dict[int, int | None]:
        """Map every process of the pool to its worker index; launchers have none."""
        workers = {pid: i for i, _ in self.jobs.values() if (pid := self.get_pid(i)) is not None}
        return {**dict.fromkeys(la.process.pid for la in self.launchers), **workers}

    def is_suspended(self, index: int) -> bool:
        """Whether a signal has stopped a worker (SIGSTOP), as far as the system tells."""
        import psutil

        with suppress(psutil.Error):
            return (pid := self.get_pid(index)) is not None and psutil.Process(pid).status() == psutil.STATUS_STOPPED
        return False

    def dump(self, index: int) -> None:
        """Make a worker write the stack of each of its threads to its output."""
        pid = self.get_pid(index)
        if pid is not None:
            with suppress(ProcessLookupError):
                signals.send_signal(pid, signals.DUMP)

    def is_in_debugger(self, index: int) -> bool:
        """Return False, as a worker process has no terminal for a debugger."""
        return False

    def interrupt(self, index: int) -> None:
        """Make a worker abandon its current step and close its environments."""
        if (pid := self.get_pid(index)) is not None:
            with suppress(ProcessLookupError):
                signals.send_signal(pid, signals.INTERRUPT)

    def kill(self, index: int) -> None:
        """Kill a worker and its descendants at once."""
        pid = self.get_pid(index)
        if pid is not None:
            if self.solo:  # else its launcher inherits and ends them
                orphans.kill_tree(pid)
            kill_process(pid)

    def close(self, keep: bool = False) -> None:
        """End every process of the pool; with `keep` the launcher stays for the next run."""
        for launcher in self.launchers:
            launcher.keep() if keep and isinstance(launcher, Launcher) else launcher.close()


class ThreadPool:
    """Jobs as threads of this process, through the same code."""

    def __init__(self, directory: Path) -> None:
        self.room = directory / "workers"
        self.room.mkdir(exist_ok=True)
        self.jobs: dict[int, threading.Thread] = {}
        self.codes: dict[int, int] = {}

    def start(self, index: int, function: Callable[..., None], *args: object) -> None:
        """Start `function(*args)` as worker `index`."""
        initialize_thread = make_thread_initializer()

        def run_job() -> None:
            try:
                initialize_thread()
                function(*args)
                self.codes[index] = 0
            except BaseException as e:
                leave_error(str(self.get_error_path(index)), e)
                self.codes[index] = 1

        remove_file(self.get_error_path(index))
        self.jobs[index] = threading.Thread(target=run_job, name=f"slipstream-{index}", daemon=True)
        self.jobs[index].start()

    def get_error_path(self, index: int) -> Path:
        """Return the file in which worker `index` saves its exception."""
        return self.room / f"{index}.error"

    def wait(self, seconds: float) -> None:
        """Sleep between two polls."""
        time.sleep(seconds)

    def poll_ended(self) -> list[Ended]:
        """Return the jobs that ended since the last poll."""
        done = [i for i, t in self.jobs.items() if not t.is_alive()]
        for i in done:
            del self.jobs[i]
        return [Ended(i, self.codes.pop(i, 1)) for i in done]

    def has_begun(self, index: int) -> bool:
        """Tell whether a thread has started, which it does at once."""
        return True

    def list_pids(self) -> dict[int, int | None]:
        """Return no processes, as the workers are threads."""
        return {}

    def is_suspended(self, index: int) -> bool:
        """Return False, as a signal suspends all threads or none."""
        return False

    def dump(self, index: int) -> None:
        """Write the worker's stack to its output, in the form that a process gives it."""
        thread = self.jobs[index].ident if index in self.jobs else None
        with open(self.room / f"{index}.txt", "a", encoding="utf-8") as out:
            print("Current thread (most recent call first):", file=out)
            for frame in list_stacks().get(thread, []):
                print(f'  File "{frame.f_code.co_filename}", line {frame.f_lineno} in {frame.f_code.co_name}', file=out)

    def is_in_debugger(self, index: int) -> bool:
        """Whether any thread waits at a breakpoint, which holds the others up too."""
        return is_in_debugger()

    def interrupt(self, index: int) -> None:
        """Do nothing, as a thread cannot be interrupted."""

    def kill(self, index: int) -> None:
        """Raise: a thread cannot be killed."""
        raise RunFailed(f"worker {index} hangs, and a thread cannot be replaced; use backend: process")

    def close(self, keep: bool = False) -> None:
        """Wait a moment for threads that have been told to stop."""
        for t in self.jobs.values():
            t.join(2.0)


class MixedPool(ProcessPool):
    """Jobs as processes, except those of one function, which must be threads of this process."""

    def __init__(self, directory: Path, launcher: Launcher | None, local: Callable[..., None]) -> None:
        super().__init__(directory, launcher)
        self.threads, self.local = ThreadPool(directory), local

    def start(self, index: int, function: Callable[..., None], *args: object) -> None:
        """Start `function(*args)` as worker `index`."""
        (self.threads.start if function is self.local else super().start)(index, function, *args)

    def poll_ended(self) -> list[Ended]:
        """Return the jobs that ended since the last poll."""
        return super().poll_ended() + self.threads.poll_ended()

    def close(self, keep: bool = False) -> None:
        """See `ProcessPool.close`."""
        super().close(keep)
        self.threads.close()
