"""Turns what a failed job has left behind into an error for the user."""

from __future__ import annotations

import json
import os
import shutil
from contextlib import suppress

from slipstream.errors import ConfigError, RunFailed, SlipstreamError, TooManyCopies
from slipstream.processes.process_pool import Ended, ProcessPool, ThreadPool

MAX_OUTPUT = 2000  # characters in a message
MAX_READ_BYTES = 2**20  # a simulator may have printed for a week


def read_job_error(pool: ProcessPool | ThreadPool, ended: Ended, problem: str) -> SlipstreamError:
    """Return the job's own error; `problem` introduces an exception of another kind, or a crash."""
    with suppress(OSError, ValueError):
        error = json.loads(pool.get_error_path(ended.index).read_text(encoding="utf-8"))
        if error["kind"] == "config":
            return ConfigError(error["message"])
        if error["kind"] == "copies":  # fewer workers would not help this job
            return RunFailed(str(TooManyCopies(error["message"])))
        if error["kind"] == "failed":
            return RunFailed(error["message"])
        return RunFailed(f"{problem}: {error['message']}\n{error['traceback']}")
    with suppress(OSError):  # it could not even write its error
        if shutil.disk_usage(pool.room).free < 2**20:
            return RunFailed(f"{problem}, as the disk of {pool.room.parent} is full")
    return RunFailed(f"{problem} (exit code {ended.code})\n{shorten_output(read_job_output(pool, ended.index))}")


def shorten_output(text: str) -> str:
    """Return the start of a crash report or of a stack dump, which names the place, or else the last whole lines."""
    text = "".join(line for line in text.splitlines(keepends=True) if not line.startswith('  File "<frozen '))
    for heading in ("Fatal Python error", "Current thread"):
        if heading in text:
            return text[text.rindex(heading) :][:MAX_OUTPUT]
    if len(text) <= MAX_OUTPUT:
        return text
    return text[-MAX_OUTPUT:].partition("\n")[2]


def read_job_output(pool: ProcessPool | ThreadPool, index: int) -> str:
    """Return the end of what a job has printed."""
    with suppress(FileNotFoundError), (pool.room / f"{index}.txt").open("rb") as file:
        file.seek(max(0, file.seek(0, os.SEEK_END) - MAX_READ_BYTES))
        return file.read().decode(errors="replace").replace("\r\n", "\n")
    return ""
