"""Saves a replay buffer that is too large for the learner's state, as often as its cost and the free disk allow."""

from __future__ import annotations

import shutil
import time
from pathlib import Path

from safetensors import safe_open

from slipstream.experience.replay_buffer.buffer import SAVED_FLAGS, open_replay
from slipstream.experience.replay_buffer.buffer_file import FILE, write_buffer_file
from slipstream.store import checkpoint
from slipstream.store.layout import Word
from slipstream.system.files import remove_file
from slipstream.training.session.context import Context

MAX_TIME_FRACTION = 0.02  # of training, for the saves before the last
RESERVED_BYTES = 2**28  # of the disk, for checkpoints and logs
MAX_EARLIER_FRACTION = 0.1  # of the free disk, for the buffers that only a deterministic replay needs


class LargeBuffer:
    """Keeps `Context.buffer_file`, which each checkpoint takes over from the one before."""

    def __init__(self, context: Context) -> None:
        self.context = context
        self.due = 0.0

    def add_to_checkpoint(self, path: Path, are_actors_paused: bool) -> None:
        """Write the buffer into a new checkpoint that lacks it, at the end of a segment or if it is time."""
        context = self.context
        if not context.store.layout.replay[0]:
            return
        if not context.run.replay.save_mib or self._is_in_state(path):
            remove_file(path / FILE)
        elif context.store.control[Word.STOP] or (are_actors_paused and time.monotonic() >= self.due):
            begun = time.monotonic()
            try:
                self._write(path)
            except OSError as error:
                context.say(f"replay buffer not written ({error}); free some disk, or lower replay.capacity", "error")
            self.due = begun + (time.monotonic() - begun) / MAX_TIME_FRACTION
        context.buffer_file = path / FILE if (path / FILE).exists() else None
        if context.buffer_file is not None:
            self._remove_earlier_files(path)

    def _is_in_state(self, path: Path) -> bool:
        state = path / f"{self.context.run.worker_count}.state"
        if not state.exists():
            return False
        with safe_open(state, "numpy") as file:
            return SAVED_FLAGS in set(file.keys())

    def _write(self, path: Path) -> None:
        context = self.context
        buffer = open_replay(context.store, context.parts.memory)
        if not buffer.heads.any():
            return
        arrays = buffer.save(buffer.heads)
        self._make_room(sum(array.nbytes for array in arrays.values()))
        is_last = bool(context.store.control[Word.STOP])
        write_buffer_file(path / FILE, arrays, lambda: bool(context.hurry if is_last else context.signal))

    def _make_room(self, size: int) -> None:
        """Remove the older files if only that makes room for the new one; raises OSError if it would not."""
        files = self._list_files()
        free = shutil.disk_usage(self.context.directory).free
        needed = size + min(size, RESERVED_BYTES)
        if free >= needed:
            return
        sizes = {file.stat().st_ino: file.stat().st_size for file in files}  # a link takes no room
        if free + sum(sizes.values()) < needed:
            raise OSError(f"it needs {needed >> 20:,} MiB, and {free >> 20:,} MiB are free")
        for file in files:
            remove_file(file)

    def _remove_earlier_files(self, newest: Path) -> None:
        needed = checkpoint.list_resume_points(self.context.directory)
        room = MAX_EARLIER_FRACTION * shutil.disk_usage(newest).free
        for file in reversed(self._list_files()):
            if file.parent.name == newest.name:
                continue
            if file.parent.name in needed and file.stat().st_size <= room:
                room -= file.stat().st_size
            else:
                remove_file(file)

    def _list_files(self) -> list[Path]:
        files = (path / FILE for path in checkpoint.list_checkpoints(self.context.directory))
        return [file for file in files if file.exists()]
