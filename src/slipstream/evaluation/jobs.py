"""Runs generators in worker processes at the same time, and passes what they yield to the caller."""

from __future__ import annotations

import pickle
import tempfile
import time
from collections.abc import Callable, Generator, Sequence
from contextlib import closing
from functools import partial
from pathlib import Path
from typing import TypeVar

from slipstream.config.files import write_file
from slipstream.config.run import Run, UserObjects
from slipstream.envs.core.failures import HEARTBEAT, Stopped
from slipstream.processes.job_errors import read_job_error
from slipstream.processes.process_pool import ProcessPool, ThreadPool
from slipstream.processes.simulator_pool import PooledJobs, find_open_pool
from slipstream.system.files import remove_file

Item = TypeVar("Item")
POLL_SECONDS = 0.01
CLOSING_SECONDS = 1.5  # for a stopped job to close its environments


def run_jobs(
    jobs: Sequence[Callable[[], Generator[Item, None, None]]],
    threads: bool = False,
    should_stop: Callable[[], bool] = lambda: False,
    make_pool: Callable[[Path], ProcessPool] | None = None,
    first_index: int = 0,
) -> Generator[Item, None, None]:
    """Yield the items of all jobs as they arrive, until the jobs have ended or `should_stop`.

    `first_index` is the first job's among the workers, which decides the open environments that it borrows.

    Raises:
        SlipstreamError: what a job has raised.
    """
    with tempfile.TemporaryDirectory(prefix="slipstream-", ignore_cleanup_errors=True) as place:
        room, running = Path(place), len(jobs)
        pool = ThreadPool(room) if threads else make_pool(room) if make_pool else ProcessPool(room, None)
        try:
            for index, job in enumerate(jobs, first_index):
                pool.start(index, _write_items, job, room, index)
            while running and not should_stop():
                time.sleep(POLL_SECONDS)
                ended = pool.poll_ended()
                running -= len(ended)
                for file in sorted(room.glob("*.item")):
                    yield pickle.loads(file.read_bytes())  # this call's own jobs wrote it, in a private directory
                    remove_file(file)
                for job_end in (job_end for job_end in ended if job_end.code):
                    raise read_job_error(pool, job_end, "the evaluation failed")
        finally:
            (room / "stop").touch()
            deadline = time.monotonic() + CLOSING_SECONDS
            while (running := running - len(pool.poll_ended())) and time.monotonic() < deadline:
                time.sleep(POLL_SECONDS)
            pool.close(keep=True)


def borrow_simulators(run: Run, objects: UserObjects, jobs: int, copies: int) -> Callable[[Path], ProcessPool] | None:
    """Return the `make_pool` of jobs that are to use the open environments of the call, if it has any."""
    pool = find_open_pool(run, objects)
    if pool is None:
        return None
    return partial(PooledJobs, pool=pool, run=run, objects=objects, workers=jobs, copies=copies)


def _write_items(job: Callable[[], Generator[object, None, None]], room: Path, index: int) -> None:
    due = 0.0

    def leave_if_stopped() -> None:
        nonlocal due
        if (now := time.monotonic()) > due:
            due = now + 10 * POLL_SECONDS
            if (room / "stop").exists() or not room.exists():
                raise Stopped

    HEARTBEAT.set(leave_if_stopped)
    try:
        with closing(job()) as items:
            for number, item in enumerate(items):
                write_file(room / f"{number:09d}-{index}.item", pickle.dumps(item), durable=False)
    except Stopped:
        pass
