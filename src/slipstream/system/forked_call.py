"""Calls a function in a copy of this process, so that nothing that it does changes or ends the original."""

from __future__ import annotations

import os
import select
import signal
import sys
import time
import warnings
from collections.abc import Callable
from contextlib import suppress

from slipstream.system.forked_state import can_detach, detach_from_parent
from slipstream.system.processes import die_with_parent


def call_in_fork(function: Callable[[], bytes], seconds: float) -> bytes | None:
    """Return its result, which is one line, or None if it fails, takes longer, or no fork would be harmless.

    Only the calling thread lives on in the copy, which may therefore wait for ever for a lock of another.
    """
    if sys.platform != "linux" or "jax" in sys.modules or not can_detach():  # the threads of JAX compute everything
        return None
    parent = os.getpid()
    reader, writer = os.pipe()
    try:
        with warnings.catch_warnings():
            warnings.simplefilter("ignore", DeprecationWarning)  # of a process with threads
            child = os.fork()
    except OSError:
        os.close(reader)
        os.close(writer)
        return None
    if child == 0:
        _answer_call(function, writer, parent)
    os.close(writer)
    try:
        return _read_answer(reader, time.monotonic() + seconds)
    finally:
        os.close(reader)
        with suppress(OSError):  # a program that ignores SIGCHLD has no child to wait for
            os.kill(child, signal.SIGKILL)
            os.waitpid(child, 0)


def _answer_call(function: Callable[[], bytes], writer: int, parent: int) -> None:
    try:
        die_with_parent(parent)
        detach_from_parent(writer)
        sys.stdout = sys.stderr = open(os.devnull, "w", encoding="utf-8")  # noqa: SIM115  # a notebook's are sockets
        answer = function()
        with open(writer, "wb") as pipe:
            pipe.write(answer + b"\n")
    finally:
        os._exit(0)


def _read_answer(reader: int, deadline: float) -> bytes | None:
    """The answer is a line, as a process that the function has started may keep the pipe open."""
    assert sys.platform == "linux"
    answer = bytearray()
    poller = select.poll()
    poller.register(reader, select.POLLIN)
    while not answer.endswith(b"\n"):
        if not poller.poll(max(0.0, 1e3 * (deadline - time.monotonic()))) or not (part := os.read(reader, 2**16)):
            return None
        answer += part
    return bytes(answer[:-1])
