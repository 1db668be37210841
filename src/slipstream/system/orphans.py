"""The subprocesses of a worker that was killed or has crashed, such as its simulators: they end with it."""

from __future__ import annotations

import ctypes
import os
from collections.abc import Container
from contextlib import suppress

PR_SET_CHILD_SUBREAPER = 36
OWNER = "SLIPSTREAM_WORKER"  # in the environment of what a worker starts: the worker's pid


def inherit() -> None:
    """Make this process a Linux subreaper, which becomes the parent of its orphaned descendants."""
    ctypes.CDLL(None).prctl(PR_SET_CHILD_SUBREAPER, 1, 0, 0, 0)


def kill_orphans(worker: int, living: Container[int]) -> None:
    """Kill the children that this process has inherited from a worker; another worker's daemons stay."""
    import psutil

    for child in psutil.Process().children():
        with suppress(psutil.Error):
            # a fork without exec shows the environment of the launcher
            if child.pid not in living and child.environ().get(OWNER) in (str(worker), os.environ.get(OWNER)):
                kill_tree(child.pid)


def kill_tree(pid: int) -> None:
    """Kill a process and its descendants."""
    import psutil

    with suppress(psutil.Error):
        root = psutil.Process(pid)
        for process in [root, *root.children(recursive=True)]:
            with suppress(psutil.Error):
                process.kill()
