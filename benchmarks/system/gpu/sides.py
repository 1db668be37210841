"""Runs a side, which is a function of this package, in a new interpreter, so that its failure ends nothing else."""

from __future__ import annotations

import importlib
import json
import math
import os
import re
import signal
import subprocess
import sys
import tempfile
import time
from contextlib import suppress
from dataclasses import dataclass
from pathlib import Path
from typing import Any

import psutil

from benchmarks.common.kept_runs import THIS_CHECKOUT

Json = dict[str, Any]
OUTPUT = "output.txt"
REPORT = "report.txt"
SHOWN_LINES = 15  # of a failed side's output


@dataclass(frozen=True)
class Outcome:
    """What a side has left. `result` is None if it has failed."""

    folder: Path
    result: Json | None
    seconds: float


class Runner:
    """Starts sides, ends their processes, and remembers which have failed."""

    def __init__(self, room: Path, patience: float) -> None:
        room.mkdir(parents=True, exist_ok=True)
        self.room = room.resolve()
        self.patience = patience
        self.deadline = math.inf
        self.failures: list[str] = []
        self.running: set[subprocess.Popen[bytes]] = set()

    def run(self, title: str, function: str, duration: float, cores: int = 0, **arguments: Any) -> Outcome:
        """Call `module.function(**arguments)` in a folder of its own, on the first `cores` cores or on all."""
        folder = Path(tempfile.mkdtemp(prefix=re.sub(r"\W+", "-", title) + "-", dir=self.room))
        begun = time.monotonic()
        if begun >= self.deadline:
            self.report_failure(title, "left out, as the part's --limit is over")
            return Outcome(folder, None, 0.0)
        end = min(begun + duration + self.patience, self.deadline)
        result = folder / "result.json"
        (folder / REPORT).touch()
        process = self._start(folder, function, cores, arguments)
        self.running.add(process)
        try:
            with (folder / REPORT).open() as reported:
                while (code := process.poll()) is None and not result.exists() and time.monotonic() < end:
                    time.sleep(0.05)
                    sys.stdout.write(reported.read())
                sys.stdout.write(reported.read())
        finally:
            _end_processes(process)
            self.running.discard(process)
        seconds = time.monotonic() - begun
        if result.exists():
            return Outcome(folder, json.loads(result.read_text()), seconds)
        reason = "no result" if code is None else f"exit code {code}"
        output = (folder / OUTPUT).read_text(errors="replace").splitlines()[-SHOWN_LINES:]
        self.report_failure(title, "\n    ".join([f"{reason} after {seconds:.0f} s", *(x[:240] for x in output)]))
        return Outcome(folder, None, seconds)

    def report_failure(self, title: str, reason: str) -> None:
        """Print it, and remember it for the exit code."""
        print(f"- {title}: FAILED, {reason}")
        self.failures.append(title)

    def close(self) -> None:
        """End the sides that other threads have started, and start no more."""
        self.deadline = -math.inf
        for process in list(self.running):
            _end_processes(process)

    @staticmethod
    def _start(folder: Path, function: str, cores: int, arguments: Json) -> subprocess.Popen[bytes]:
        inherited = [os.path.abspath(path) for path in os.environ.get("PYTHONPATH", "").split(os.pathsep) if path]
        paths = os.pathsep.join([str(THIS_CHECKOUT / "src"), str(THIS_CHECKOUT), *inherited])
        variables = os.environ | {"PYTHONPATH": paths, "PYTHONUNBUFFERED": "1"}
        command = [sys.executable, "-m", __name__, function, str(cores), json.dumps(arguments)]
        with (folder / OUTPUT).open("wb") as output:
            streams = {"stdin": subprocess.DEVNULL, "stdout": output, "stderr": output}
            return subprocess.Popen(command, cwd=folder, env=variables, process_group=0, **streams)


def _end_processes(process: subprocess.Popen[bytes]) -> None:
    """Kill a side's process group, and those of its descendants that have left the group."""
    descendants = []
    if process.poll() is None:
        with suppress(psutil.Error):
            descendants = psutil.Process(process.pid).children(recursive=True)
    with suppress(ProcessLookupError):
        os.killpg(process.pid, signal.SIGKILL)
    for descendant in descendants:
        with suppress(psutil.Error):
            descendant.kill()
    process.wait()


def list_cores() -> list[int]:
    """List the cores that this process may use."""
    return sorted(os.sched_getaffinity(0))


def report(line: str) -> None:
    """Let the runner print a line of a side."""
    with open(REPORT, "a") as file:
        print(line, file=file)


def deliver(result: Json) -> None:
    """Hand a side's result over. Its processes are then killed, which is faster than the peers' own ends."""
    Path("result.part").write_text(json.dumps(result))
    Path("result.part").rename("result.json")


def call_side(function: str, cores: str, arguments: str) -> None:
    """Do the work of the new interpreter. It is confined before a library counts the cores."""
    if int(cores):
        os.sched_setaffinity(0, list_cores()[: int(cores)])
    module, name = function.split(".")
    deliver(getattr(importlib.import_module(f"{__package__}.{module}"), name)(**json.loads(arguments)))


if __name__ == "__main__":
    call_side(*sys.argv[1:])
