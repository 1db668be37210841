"""A video of the policy at intervals of steps, recorded by `slipstream watch` in a process beside the run."""

from __future__ import annotations

import time
from contextlib import suppress

from slipstream.processes.launcher import get_inherited_state
from slipstream.store.checkpoint import VIDEO_POLICY
from slipstream.system.files import remove_file
from slipstream.system.process_state import export_process_state
from slipstream.system.processes import PythonChild, lower_priority
from slipstream.training.session.context import Context, Service

FINAL_WAIT_SECONDS = 120.0  # seconds that the end of a run waits for the last video


class PeriodicVideo(Service):
    """Records one video at a time. A failure is only a warning."""

    def start(self, context: Context) -> None:
        """See `Service.start`."""
        self.context, self.last = context, context.steps
        self.policy_file = context.directory / "checkpoints" / VIDEO_POLICY
        self.output = context.directory / "workers" / "video.txt"
        self.process: PythonChild | None = None

    def needs_turn(self) -> bool:
        """Whether a video is due."""
        every = self.context.run.watch.video_every
        return self.context.steps // every > self.last // every

    def poll(self) -> None:
        """Collect a finished recording, and start the next if it is due."""
        self._collect()
        if not self.context.run.exclusive:
            self._record_if_due()

    def finish(self, final: bool) -> None:
        """Use the turn with the only environment; `close` waits for the video."""
        if self.context.run.exclusive and not self.context.signal:
            self._record_if_due()

    def close(self) -> None:
        """Wait for the last video, unless the user has stopped the run."""
        deadline = time.monotonic() + (0 if self.context.signal else FINAL_WAIT_SECONDS)
        while self.process is not None and time.monotonic() < deadline:
            self._collect()
            time.sleep(0.05)
        if self.process is not None:
            self.process.kill()
            self.process.wait()
        remove_file(self.policy_file)

    def _collect(self) -> None:
        if self.process is not None and self.process.poll() is not None:
            if self.process.returncode:
                lines = self.output.read_text(encoding="utf-8", errors="replace").strip().splitlines()
                self.context.warn(
                    "option", f"no video: {lines[-1] if lines else f'exit code {self.process.returncode}'}"
                )
            self.process.close()
            self.process = None

    def _record_if_due(self) -> None:
        if self.process is not None or not self.needs_turn():
            return
        self.last = self.context.steps
        with suppress(OSError), self.output.open("wb") as output:  # a full disk
            self.policy_file.parent.mkdir(exist_ok=True)
            self.context.copy_current_policy().write(self.policy_file)
            arguments = ["-m", "slipstream", "watch", str(self.policy_file), "--episodes", "1"]
            environ = get_inherited_state()["environ"] | export_process_state()
            self.process = PythonChild(arguments, environ, stdout=output, stderr=output)
            lower_priority(10, self.process.pid)
