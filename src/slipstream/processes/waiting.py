"""Waits for a job that opens an environment, and shows what it prints if it stalls."""

from __future__ import annotations

import re
import sys
import time
from collections.abc import Callable
from traceback import FrameSummary

from slipstream.envs.core.watchdog import explain_hang, name_place
from slipstream.errors import Interrupted, RunFailed
from slipstream.processes.job_errors import read_job_error, read_job_output, shorten_output
from slipstream.processes.process_pool import ProcessPool, ThreadPool
from slipstream.system.files import remove_file
from slipstream.system.resources import is_asleep
from slipstream.workers.entry_points import BEAT

POLL_SECONDS = 0.005  # seconds between polls
DUMP_SECONDS = 0.1  # in which a job writes its stacks
DUMPED_FRAME = re.compile(r'File "(.+)", line (\d+) in (.+)')
PROMPT_SECONDS, MAX_PROMPT_LINES = 1.0, 10  # an environment that stalls may have asked the user to start a program


def wait_for(pool: ProcessPool | ThreadPool, seconds: float, asked: Callable[[], str | None]) -> None:
    """Wait for job 0 of a pool, which makes the environment, `seconds` after each heartbeat; raises as `prepare`."""
    begun, shown = None, len(read_job_output(pool, 0))
    while not (ended := pool.poll_ended()):
        pool.wait(POLL_SECONDS)
        if why := asked():
            raise Interrupted.by(why, " before training began")
        if (begun is None and pool.has_begun(0)) or (pool.room / BEAT).exists():
            remove_file(pool.room / BEAT)
            begun = time.monotonic()
        silence = 0.0 if begun is None else time.monotonic() - begun
        if silence > min(PROMPT_SECONDS, seconds / 2) and pool.is_in_debugger(0):
            begun = time.monotonic()
            continue
        if silence > PROMPT_SECONDS:
            shown = _show_output(pool, shown)
        if silence > seconds:
            raise read_hang(pool, 0, seconds)
    remove_file(pool.room / BEAT)
    if ended[0].code != 0:
        raise read_job_error(pool, ended[0], "the run could not be set up")


def read_hang(pool: ProcessPool | ThreadPool, index: int, seconds: float) -> RunFailed:
    """Return the error of a job that has been silent for so long, with the stacks of its threads."""
    pool.dump(index)
    time.sleep(DUMP_SECONDS)
    stacks = shorten_output(read_job_output(pool, index))
    frames = [FrameSummary(file, int(line), name) for file, line, name in DUMPED_FRAME.findall(stacks)]
    place = name_place(frames) if frames else "a process that does not answer"
    return RunFailed(f"{explain_hang(seconds, place)}\n{stacks}")


def _is_asleep(pool: ProcessPool | ThreadPool) -> bool:
    return any(is_asleep(pid) for pid, job in pool.list_pids().items() if job == 0)


def _show_output(pool: ProcessPool | ThreadPool, shown: int) -> int:
    """Print the job's output after its first `shown` characters, and return its length."""
    output = read_job_output(pool, 0)
    if len(output) == shown or not _is_asleep(pool):  # a slow import only prints its banner
        return shown
    for line in output[shown:].strip().splitlines()[-MAX_PROMPT_LINES:]:
        print(f"environment: {line}", file=sys.stderr, flush=True)
    return len(output)
