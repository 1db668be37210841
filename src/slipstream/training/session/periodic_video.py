"""A video of the policy every so many steps, made by `slipstream watch` in a process beside the run."""

from __future__ import annotations

import os
import subprocess
import sys
import time
from collections.abc import Callable
from contextlib import suppress
from pathlib import Path
from typing import Any

from slipstream.store.checkpoint import KeptPolicy
from slipstream.training.processes.launcher import die_with_parent, inherited

FILMED = "filmed.safetensors"  # the policy of the video that is being made
PATIENCE = 120.0  # seconds that the end of a run waits for the last video


class Filming:
    """One video at a time; one that fails is a warning."""

    def __init__(self, directory: Path, every: int, steps: int, present: Callable[[], KeptPolicy], warn: Any) -> None:
        self.directory, self.every, self.last, self.present, self.warn = directory, every, steps, present, warn
        self.policy, self.said = directory / "checkpoints" / FILMED, directory / "workers" / "video.txt"
        self.process: subprocess.Popen[bytes] | None = None

    def due(self, steps: int) -> bool:
        """Whether it is time for a video."""
        return steps // self.every > self.last // self.every

    def look(self, steps: int) -> None:
        """Begin a video if it is time, and see to the end of the one before."""
        if self.process is not None and self.process.poll() is not None:
            if self.process.returncode:
                lines = self.said.read_text(encoding="utf-8", errors="replace").strip().splitlines()
                self.warn(f"no video: {lines[-1] if lines else f'exit code {self.process.returncode}'}")
            self.process = None
        if self.process is not None or not self.due(steps):
            return
        self.last = steps
        with suppress(OSError):  # a full disk
            self.policy.parent.mkdir(exist_ok=True)
            self.present().write(self.policy)
            self.process = self._start()

    def _start(self) -> subprocess.Popen[bytes]:
        parent = os.getpid()

        def prepare() -> None:
            os.nice(10)
            die_with_parent(parent)

        with self.said.open("wb") as said:
            return subprocess.Popen(
                [sys.executable, "-m", "slipstream", "watch", str(self.policy), "--episodes", "1"],
                stdin=subprocess.DEVNULL, stdout=said, stderr=said, env=inherited()["environ"],
                preexec_fn=prepare if sys.platform == "linux" else None,
            )  # fmt: skip

    def close(self, hurry: bool) -> None:
        """Wait for the last video, unless somebody waits for the end."""
        deadline = time.monotonic() + (0 if hurry else PATIENCE)
        while self.process is not None and time.monotonic() < deadline:
            self.look(0)
            time.sleep(0.05)
        if self.process is not None:
            self.process.kill()
            self.process.wait()
        self.policy.unlink(missing_ok=True)
