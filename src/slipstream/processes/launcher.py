"""The launcher: one small process that has imported everything and forks workers in milliseconds.

The launcher imports the workers' code while the parent still reads its options. Importing torch takes seconds and
150 MB, so the launcher does that only when one of its workers does. It never runs a tensor operation, so it has a
single thread and forking it is safe (forking after torch's threads have started is not). It ignores Ctrl-C and SIGTERM,
dies with the parent, and its workers die with it. It is run as a module with the arguments `FD PARENT`.
It needs Linux; `solo.py` takes its place on other systems. `acquire` gives a thread the launcher
of its last run again, so that the next run of a script or notebook need not wait for imports; `standby` does so for one
command after another.

This file imports the standard library alone: the parent starts a launcher before anything slow is loaded.
"""

from __future__ import annotations

import atexit
import gc
import json
import os
import pickle
import select
import signal
import socket
import subprocess
import sys
import threading
import time
from collections.abc import Mapping
from contextlib import suppress
from contextvars import ContextVar
from typing import Any

from slipstream import plugins
from slipstream.config.machine import PATIENT, SINGLE_THREADED, limit_to_one_thread, list_jax_defaults
from slipstream.processes.jobs import execute_job, leave_error
from slipstream.system import orphans, signals, standby
from slipstream.system.frozen_imports import freeze_imports
from slipstream.system.launcher_channel import LENGTH, frame_message, receive, send_message
from slipstream.system.pidfd import open_pidfd
from slipstream.system.process_state import list_interpreter_flags
from slipstream.system.processes import call_after_fork, die_with_parent, hold_stop_signals, kill_process
from slipstream.system.resources import list_allowed_cores, list_limits

NEEDS_TORCH = signals.INTERRUPT
IDLE_SECONDS = 300.0  # after which a launcher without a run ends
# Further environment variables of the processes that the calling thread starts.
WORKER_VARIABLES: ContextVar[Mapping[str, str]] = ContextVar("worker_variables")


class Launcher:
    """A launcher process and the channel to it; see the module."""

    def __init__(self) -> None:
        self.inherited, self.thread = get_inherited_state(), threading.current_thread()
        self.key = standby.compute_launcher_key(self.inherited) if standby.read_standby_seconds() else ""
        self.channel: socket.socket
        self.process: subprocess.Popen[bytes] | standby.Adopted
        adopted = standby.adopt(self.key, self.inherited) if self.key else None
        self.channel, self.process = adopted or self._begin()
        self.channel.setblocking(False)
        self.data, self.unsent = bytearray(), bytearray()
        self.started: dict[int, int] = {}  # job -> pid
        self.open: set[int] = set()  # jobs sent of which it has not said that they ended
        self.idle_since = time.monotonic()
        self.threads = 0
        self.whole = False  # it has imported everything
        self.has_torch = False  # it has imported torch, or does so before its next job
        self.closed = False

    def _begin(self) -> tuple[socket.socket, subprocess.Popen[bytes]]:
        ours, theirs = socket.socketpair()
        os.set_inheritable(theirs.fileno(), True)
        command = [
            sys.executable,
            *list_interpreter_flags(),
            "-m",
            "slipstream.processes.launcher",
            str(theirs.fileno()),
        ]
        command += [*([self.key, str(standby.read_standby_seconds())] if self.key else []), str(os.getpid())]
        try:
            with hold_stop_signals():
                process = subprocess.Popen(
                    command, pass_fds=[theirs.fileno()], stdin=subprocess.DEVNULL, env=self.inherited["environ"]
                )
        except OSError as e:
            from slipstream.errors import RunFailed, limit_of

            raise (RunFailed(limit) if (limit := limit_of(e)) else e) from None
        theirs.close()
        return ours, process

    def send(self, job: dict[str, Any]) -> None:
        """Ask for a job; it starts as soon as the launcher has imported everything."""
        self.open.add(job["id"])
        self._write(job)

    def preload_torch(self) -> None:
        """Have it import torch before its next job, so that not each of many new workers does."""
        if not self.has_torch:
            self.has_torch = True
            self._write({"torch": True})

    def _write(self, message: dict[str, Any]) -> None:
        self.unsent += frame_message(pickle.dumps(message))
        self._flush()

    def _flush(self) -> None:
        """Send as much as possible without blocking: the launcher may be busy, and the caller must handle signals."""
        with suppress(BlockingIOError, ConnectionError):
            while self.unsent:
                del self.unsent[: self.channel.send(self.unsent)]

    def poll_messages(self) -> list[dict[str, Any]]:
        """Return the launcher's messages since the last poll."""
        self._flush()
        with suppress(BlockingIOError, ConnectionError):
            while part := self.channel.recv(65536):
                self.data += part
        messages = []
        while len(self.data) >= LENGTH.size:
            end = LENGTH.size + LENGTH.unpack(self.data[: LENGTH.size])[0]
            if len(self.data) < end:
                break
            messages.append(json.loads(self.data[LENGTH.size : end]))
            del self.data[:end]
        for m in messages:
            self.has_torch |= m.get("torch", False)
            if "ready" in m:
                self.threads, self.whole = m["threads"], not m["broken"]
                if m["ready"] != self.process.pid:  # the one that was started stands by, and has forked this
                    _reap_standby_processes(self.process)
                    self.process = standby.Adopted(m["ready"])
            elif "started" in m:
                self.started[m["started"]] = m["pid"]
            elif "ended" in m:
                self.open.discard(m["ended"])
        return messages

    def wait_for_message(self, seconds: float) -> None:
        """Sleep until `poll_messages` has something to read, or for so long."""
        channel = select.poll()  # `select.select` takes no large descriptors, which a program may have
        channel.register(self.channel, select.POLLIN)
        channel.poll(1e3 * seconds)

    def keep(self) -> None:
        """End its workers and keep it for the next run of this thread."""
        deadline = time.monotonic() + 5
        while self.whole and time.monotonic() < deadline and self.process.poll() is None:
            self.poll_messages()
            for pid in [self.started[j] for j in self.open if j in self.started]:
                kill_process(pid)
            if not self.open:  # the next run numbers its jobs from 0 again
                self.started.clear()
                if self.key and threading.current_thread() is not threading.main_thread():
                    break  # the thread may end, and no other process would have it
                self.idle_since = time.monotonic()
                _kept[self.inherited["thread"]] = self
                return
            time.sleep(0.001)
        self.close()  # it has not finished its imports, or could not

    def close(self) -> None:
        """End the launcher and all its workers. The standby process for other commands remains."""
        if not self.closed:
            self.closed = True
            self.channel.close()
            if self.key and isinstance(self.process, subprocess.Popen):
                _reap_standby_processes(self.process)  # it continues importing for the next
            else:
                self.process.kill()
                self.process.wait()


_kept: dict[int, Launcher] = {}  # by the thread with which each ends
_standing: list[subprocess.Popen[bytes] | standby.Adopted] = []


def _reap_standby_processes(process: subprocess.Popen[bytes] | standby.Adopted) -> None:
    """Reap the standby processes that were started here."""
    _standing[:] = [p for p in (*_standing, process) if p.poll() is None]


def acquire() -> Launcher:
    """Return the launcher of this thread's last run, or a new one if the state that workers inherit has changed."""
    now = get_inherited_state()
    launcher = _kept.pop(threading.get_ident(), None)
    if launcher is not None:
        fresh = time.monotonic() - launcher.idle_since < IDLE_SECONDS - 10  # else it may end just now
        fresh &= launcher.thread is threading.current_thread()  # a new thread may have the number of one that ended
        if fresh and not launcher.closed and launcher.process.poll() is None and launcher.inherited == now:
            return launcher
        launcher.close()
    return Launcher()


def reclaim(launcher: Launcher | None) -> Launcher | None:
    """Take back a launcher that a pool has kept, for its owner's next pool; return None if it has ended."""
    if launcher is None or _kept.get(threading.get_ident()) is not launcher:
        return None if launcher is None or launcher.closed else launcher
    return _kept.pop(threading.get_ident())


def forget() -> None:
    """Close the cached launchers."""
    while _kept:
        _kept.popitem()[1].close()


atexit.register(forget)
call_after_fork(_kept.clear)  # they are the parent's


def get_inherited_state() -> dict[str, Any]:
    """Return the state that a child inherits. It includes the thread, with which the kernel ends the child."""
    path = os.pathsep.join(p for p in sys.path if p)
    own = {**os.environ, **WORKER_VARIABLES.get({})}
    context: dict[str, Any] = {
        "environ": {**PATIENT, **list_jax_defaults(), **own, **SINGLE_THREADED, "PYTHONPATH": path},
        "thread": threading.get_ident(),
    }
    with suppress(OSError):  # a directory that is gone
        context["directory"] = os.getcwd()
    return context | {"cores": list_allowed_cores(), "limits": list_limits()}


def main() -> None:
    """Import the libraries, report readiness, then start the requested jobs and report their exits."""
    fd, parent = int(sys.argv[1]), int(sys.argv[-1])
    stays = sys.argv[2:-1]  # for whom and how long
    if not stays:
        die_with_parent(parent)
    signals.leave_signals_to_parent(*signals.STOP)
    channel = socket.socket(fileno=fd)

    broken: BaseException | None = None
    try:
        with freeze_imports():
            import_worker_code()
            if stays:  # one import serves all later commands
                import_torch()
    except (ImportError, OSError, MemoryError) as e:  # no memory, no more files: each job gets that as its answer
        broken = e
    served: list[int] = []
    if stays and broken is None:
        channel, command = standby.serve(channel, parent, stays[0], float(stays[1]))
        signals.leave_signals_to_parent(*signals.STOP)
        try:
            served = [open_pidfd(command)]
        except ProcessLookupError:  # it has not waited
            os._exit(0)
    state = {"threads": count_threads(), "broken": broken is not None, "torch": "torch" in sys.modules}
    send_message(channel, {"ready": os.getpid(), **state})
    _serve(channel, broken, served)
    os._exit(0)  # at once, and its workers with it


def import_worker_code() -> None:
    """Import what the usual jobs need besides torch and the user's code, as each of them would do so again."""
    import cloudpickle  # noqa: F401
    import numpy.ma  # noqa: F401  # `np.median` imports it

    import slipstream.algos.compiled.q_learning
    import slipstream.algos.compiled.td3
    import slipstream.algos.compiled.tqc
    import slipstream.assembly.store_contents
    import slipstream.learners.gradients.builder
    import slipstream.learners.on_policy.kind
    import slipstream.learners.replay_buffer.kind
    import slipstream.learners.search.builder
    import slipstream.processes.pickling
    import slipstream.workers.entry_points
    import slipstream.workers.learner_loop
    import slipstream.workers.worker  # noqa: F401
    from slipstream.config.registry import find_algorithm
    from slipstream.config.run import Run
    from slipstream.errors import ConfigError
    from slipstream.nets.kernels import library
    from slipstream.nets.torsos.kind import list_torsos

    plugins.load_module("preloaded_jobs")  # they must start quickly
    find_algorithm(Run.algorithm)
    list_torsos()
    with suppress(ConfigError):  # each job meets it again
        library.find()


def import_torch() -> None:
    """Import torch and the modules that workers use it by."""
    import slipstream.assembly.networks.torch_network
    import slipstream.nets.acting
    import slipstream.store.torch_arithmetic
    import slipstream.workers.updates.autograd  # noqa: F401

    limit_to_one_thread()


def _preload_torch(channel: socket.socket) -> None:
    with suppress(ImportError, OSError, MemoryError):  # each worker then meets the error itself
        send_message(channel, {"torch": True})
        import_torch()
        gc.freeze()


class TorchNotice:
    """An import hook of a forked worker: when it imports torch, the launcher does too, for the workers that follow."""

    def __init__(self, launcher: int) -> None:
        self.launcher = launcher

    def find_spec(self, name: str, *_: object) -> None:
        """Signal the launcher; the usual finders then find the module."""
        if name == "torch" and os.getppid() == self.launcher:
            os.kill(self.launcher, NEEDS_TORCH)


def announce_torch() -> None:
    """In a forked worker: have the launcher import torch now, because later workers will need it."""
    for finder in sys.meta_path:
        if type(finder).__name__ == TorchNotice.__name__:  # the launcher has this module as `__main__`
            finder.find_spec("torch", None)


def _serve(channel: socket.socket, broken: BaseException | None, served: list[int]) -> None:
    """Fork workers until the client ends. `served` reports that end if the kernel does not kill this process."""
    wake_read, wake_write = os.pipe()
    os.set_blocking(wake_write, False)
    signal.set_wakeup_fd(wake_write)
    for number in (signal.SIGCHLD, NEEDS_TORCH):
        signal.signal(number, lambda *_: None)
    signals.leave_signals_to_parent(*signals.HANGUP, *signals.SAVE)
    orphans.inherit()
    jobs: dict[int, int] = {}
    used = False
    while True:
        waiting: list[Any] = [channel, wake_read, *served]
        ready, _, _ = select.select(waiting, [], [], IDLE_SECONDS if used and not jobs else None)
        if not ready or set(served) & set(ready):
            return
        if wake_read in ready and NEEDS_TORCH in os.read(wake_read, 4096):
            _preload_torch(channel)
        while jobs:
            pid, status = os.waitpid(-1, os.WNOHANG)
            if not pid:
                break
            if pid in jobs:
                if status:
                    with suppress(ImportError, OSError, MemoryError):
                        orphans.kill_orphans(pid, jobs)
                send_message(channel, {"ended": jobs.pop(pid), "status": status})
        if channel in ready:
            data = receive(channel)
            if not data:
                return
            job = pickle.loads(data)
            if "torch" in job:
                _preload_torch(channel)
                continue
            launcher = os.getpid()
            try:
                if broken is not None:
                    raise broken
                pid = os.fork()
            except (ImportError, OSError, MemoryError) as e:
                leave_error(job["error"], e)
                send_message(channel, {"ended": job["id"], "status": 1 << 8})
                continue
            if pid == 0:
                signal.set_wakeup_fd(-1)
                for number in (signal.SIGCHLD, NEEDS_TORCH):
                    signal.signal(number, signal.SIG_DFL)
                sys.meta_path.insert(0, TorchNotice(launcher))
                os.close(wake_read)
                os.close(wake_write)
                channel.close()
                die_with_parent(launcher)
                execute_job(job)
            jobs[pid], used = job["id"], True
            send_message(channel, {"started": job["id"], "pid": pid})


def count_threads() -> int:
    """Threads of this process, as the kernel counts them."""
    with suppress(OSError):
        return len(os.listdir("/proc/self/task"))
    return threading.active_count()


if __name__ == "__main__":
    main()
