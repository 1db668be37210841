"""Descriptors of processes on Linux, which cannot refer to a later process with the same pid.

The portable builds of Python that conda and uv install lack `os.pidfd_open`, so these are the system calls themselves.
"""

from __future__ import annotations

import ctypes
import os
import sys

SYS_PIDFD_SEND_SIGNAL, SYS_PIDFD_OPEN = 424, 434  # the same on x86-64 and Arm


def open_pidfd(pid: int) -> int:
    """Return a descriptor that is readable once the process has ended; raises OSError."""
    return _call_kernel(SYS_PIDFD_OPEN, pid, 0)


def send_signal(pidfd: int, signal: int) -> None:
    """Send a signal to the process of a descriptor; raises OSError."""
    _call_kernel(SYS_PIDFD_SEND_SIGNAL, pidfd, signal, 0, 0)


def _call_kernel(*arguments: int) -> int:
    if sys.platform != "linux":
        raise OSError("descriptors of processes need Linux")
    if (outcome := int(ctypes.CDLL(None, use_errno=True).syscall(*map(ctypes.c_long, arguments)))) < 0:
        raise OSError(ctypes.get_errno(), os.strerror(ctypes.get_errno()))
    return outcome
