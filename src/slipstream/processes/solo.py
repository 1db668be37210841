"""A job in an interpreter of its own, for systems that cannot fork. The interpreter reads it from standard input."""

from __future__ import annotations

import os
import pickle
import sys
import tempfile
from typing import Any

from slipstream.processes.jobs import execute_job
from slipstream.processes.launcher import get_inherited_state
from slipstream.system import signals
from slipstream.system.files import open_descriptor
from slipstream.system.processes import PythonChild, die_with_parent, hold_stop_signals


class SoloProcess:
    """Takes the place of a `Launcher` for one job; its exit code is the job's."""

    def __init__(self, job: dict[str, Any]) -> None:
        # A pipe would block until the child has started, and a console's streams could not be redirected later.
        with (
            tempfile.TemporaryFile() as file,
            open(open_descriptor(job["output"], append=True), "wb") as output,
            hold_stop_signals(),
        ):
            pickle.dump(job, file)
            file.seek(0)
            self.process = PythonChild(
                ["-m", __name__, str(os.getpid())],
                get_inherited_state()["environ"],
                stdin=file,
                stdout=output,
                stderr=output,
            )
        self.started = {job["id"]: self.process.pid}

    def poll_messages(self) -> list[dict[str, Any]]:
        """Return nothing, as the process sends no messages."""
        return []

    def close(self) -> None:
        """End the process."""
        self.process.close()


if __name__ == "__main__":
    die_with_parent(int(sys.argv[1]))
    signals.leave_signals_to_parent(*signals.STOP, *signals.HANGUP, *signals.SAVE)
    execute_job(pickle.load(sys.stdin.buffer))
