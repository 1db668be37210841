"""One process for all jobs that need an environment with `keep_open`: random play, sizing the network, and training.

A job is a file in the keeper's temporary directory. The process removes the file when the job has succeeded, and exits
when a job has failed or was the last.
"""

from __future__ import annotations

import io
import pickle
import tempfile
import threading
import time
from collections.abc import Callable
from concurrent.futures import Future
from contextlib import ExitStack
from pathlib import Path

import cloudpickle

from slipstream.config.run import UserObjects
from slipstream.envs.core.kept_env import KEPT
from slipstream.processes.jobs import redirect_output
from slipstream.processes.launcher import Launcher
from slipstream.processes.process_pool import Ended, ProcessPool
from slipstream.system.files import remove_file
from slipstream.system.processes import CAN_FORK

POLL_SECONDS, CLOSING_SECONDS = 0.005, 20.0


class Keeper:
    """The process, which starts with its first job.

    Attributes:
        pool: holds the process as its job 0, or is None without a process.
        is_busy: a job has been sent, and `poll_exit_code` has not reported its end.
    """

    def __init__(self) -> None:
        self.pool: ProcessPool | None = None
        self.is_busy, self.cleanup = False, ExitStack()

    def __reduce__(self) -> tuple[type[None], tuple[()]]:
        return type(None), ()  # it travels within `UserObjects`, and belongs to this process

    def _start(self, objects: UserObjects) -> None:
        directory = tempfile.TemporaryDirectory(prefix="slipstream-", ignore_cleanup_errors=True)
        self.file = Path(self.cleanup.enter_context(directory)) / "job"
        # A class that is unpickled again gets new globals and attributes, which its open instance may depend on.
        code = objects.env, objects.torso, objects.controller, objects.registered, *objects.arguments.values()
        self.sent_once = [value for value in code if value is not None]
        started, closed = Future[ProcessPool](), threading.Event()

        def own_process() -> None:  # Linux ends a child with the thread that has started it
            try:
                pool = ProcessPool(self.file.parent, Launcher() if CAN_FORK else None)
                pool.start(0, _serve_jobs, self.file, self.sent_once)
                started.set_result(pool)
            except Exception as error:
                started.set_exception(error)
            closed.wait()

        self.cleanup.callback(closed.set)
        threading.Thread(target=own_process, name="slipstream-keeper", daemon=True).start()
        self.pool = started.result()
        self.cleanup.callback(self.pool.close)

    def send(self, objects: UserObjects, job: tuple[object, ...]) -> None:
        """Start a job: its output's file, whether it is the last, its function and arguments."""
        if self.pool is None or self.poll_exit_code():
            self._start(objects)
        self._write(job)
        self.is_busy = True

    def _write(self, job: tuple[object, ...]) -> None:
        indices = {id(value): index for index, value in enumerate(self.sent_once)}

        class Pickler(cloudpickle.Pickler):  # type: ignore[misc]
            def persistent_id(self, value: object) -> int | None:
                return indices.get(id(value))

        with open(part := self.file.with_suffix(".part"), "wb") as file:
            Pickler(file).dump(job)
        part.replace(self.file)

    def poll_exit_code(self, error_file: Path | None = None) -> int | None:
        """Return the job's exit code, or None while it runs. `error_file` gets the exception of a failed job."""
        assert self.pool is not None
        for ended in self.pool.poll_ended():
            if error_file is not None and (error := self.pool.get_error_path(0)).exists():
                error_file.write_bytes(error.read_bytes())
            self._discard()
            return ended.code
        self.is_busy = self.file.exists()
        return None if self.is_busy else 0

    def close(self) -> None:
        """End the process. An idle one closes its environment first."""
        try:
            if self.pool is not None:
                self.pool.kill(0) if self.is_busy else self._write(())
                deadline = time.monotonic() + CLOSING_SECONDS
                while self.pool.has_begun(0) and not self.pool.poll_ended() and time.monotonic() < deadline:
                    time.sleep(POLL_SECONDS)
        finally:
            self._discard()

    def _discard(self) -> None:
        self.pool, self.is_busy = None, False
        self.cleanup.close()


def _serve_jobs(file: Path, sent_once: list[object]) -> None:
    class Unpickler(pickle.Unpickler):
        def persistent_load(self, index: int) -> object:
            return sent_once[index]

    KEPT.enabled = True
    try:
        while True:
            while not file.exists():
                time.sleep(POLL_SECONDS)
            if not (job := Unpickler(io.BytesIO(file.read_bytes())).load()):
                return
            output, is_last, function, args = job
            redirect_output(output)
            function(*args)
            if is_last:
                return
            redirect_output(str(file.with_name("output.txt")))  # the job's directory may be temporary
            remove_file(file)
    finally:
        KEPT.close()


class KeeperPool(ProcessPool):
    """A pool whose worker 0 runs in a keeper, up to and including the first job after `release_keeper`."""

    def __init__(self, directory: Path, launcher: Launcher | None, objects: UserObjects, owns_keeper: bool) -> None:
        """Unless the pool `owns_keeper`, an idle keeper outlives it."""
        super().__init__(directory, launcher)
        self.objects, self.owns_keeper = objects, owns_keeper
        self.keeper: Keeper = objects.keeper or Keeper()
        self.is_released = self.has_sent_last = False

    def release_keeper(self) -> None:
        """Let the next job of worker 0 close the environment at its end."""
        self.is_released = True

    def start(self, index: int, function: Callable[..., None], *args: object) -> None:
        """See `ProcessPool.start`."""
        if index or self.has_sent_last:
            return super().start(index, function, *args)
        remove_file(self.get_error_path(0))
        self.keeper.send(self.objects, (str(self.room / "0.txt"), self.is_released, function, args))
        self.has_sent_last = self.is_released

    def poll_ended(self) -> list[Ended]:
        """See `ProcessPool.poll_ended`."""
        code = self.keeper.poll_exit_code(self.get_error_path(0)) if self.keeper.is_busy else None
        return super().poll_ended() + ([] if code is None else [Ended(0, code)])

    def get_pid(self, index: int) -> int | None:
        """See `ProcessPool.get_pid`."""
        return self.keeper.pool.get_pid(0) if self.keeper.pool and not index else super().get_pid(index)

    def list_pids(self) -> dict[int, int | None]:
        """See `ProcessPool.list_pids`."""
        return super().list_pids() | (self.keeper.pool.list_pids() if self.keeper.pool else {})

    def close(self, keep: bool = False) -> None:
        """See `ProcessPool.close`."""
        if self.owns_keeper or self.keeper.is_busy:
            self.keeper.close()
        super().close(keep)
