"""A buffer that exceeds `replay.save_mib` passes from checkpoint to checkpoint, and minds the disk."""

from __future__ import annotations

import shutil
from pathlib import Path
from types import SimpleNamespace

import numpy as np
import pytest

from slipstream.config.run import Run
from slipstream.errors import ConfigError
from slipstream.experience.replay_buffer.buffer_file import FILE, map_buffer_file, write_buffer_file
from slipstream.store import checkpoint
from slipstream.store.layout import Header, Word
from slipstream.training.session import large_buffer

ROWS = np.arange(6_000, dtype=np.float32).reshape(2, 1_000, 3)


def test_a_file_is_whole_or_refused(tmp_path: Path) -> None:
    file = tmp_path / FILE
    arrays = {"heads": np.array([7, 9]), "obs": ROWS[:, :10], "mask": np.zeros((2, 10, 0), bool)}
    assert write_buffer_file(file, arrays, lambda: False)
    assert not write_buffer_file(file, {"obs": ROWS}, lambda: True)
    assert list(tmp_path.iterdir()) == [file]
    np.testing.assert_equal(map_buffer_file(file), arrays)
    file.write_bytes(file.read_bytes()[:-1])
    with pytest.raises(ConfigError, match="delete it to resume"):
        map_buffer_file(file)


def test_it_is_written_when_due_and_at_the_end(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    buffer = SimpleNamespace(heads=np.ones(2, int), save=lambda heads: {"heads": heads, "obs": ROWS})
    monkeypatch.setattr(large_buffer, "open_replay", lambda *_: buffer)
    store = SimpleNamespace(layout=SimpleNamespace(replay=(1, 1)), control={Word.STOP: 0})
    errors = []
    context = SimpleNamespace(store=store, run=Run(workers=1), directory=tmp_path, buffer_file=None)
    vars(context).update(
        parts=SimpleNamespace(memory={}), signal="", hurry=False, say=lambda *said: errors.append(said)
    )
    keeper = large_buffer.LargeBuffer(context)

    def save(steps: int) -> int:
        """Return the steps of the buffer that a resume would get."""
        buffer.heads[:] = steps
        slot = SimpleNamespace(steps=steps, weights=ROWS, moments=ROWS, optimizer={}, header=dict.fromkeys(Header, 0))
        path = checkpoint.save_checkpoint(tmp_path, slot, {}, [], keep=2, carried=context.buffer_file)
        keeper.add_to_checkpoint(path, are_actors_paused=True)
        assert list(tmp_path.glob(f"checkpoints/*/{FILE}")) == [path / FILE]
        return map_buffer_file(path / FILE)["heads"][0]

    assert save(1) == 1
    keeper.due = np.inf
    assert [save(2), save(3)] == [1, 1]
    store.control[Word.STOP] = 1
    assert save(4) == 4
    monkeypatch.setattr(shutil, "disk_usage", lambda _: SimpleNamespace(free=ROWS.nbytes))
    assert save(5) == 5  # in the place of the old one
    monkeypatch.setattr(shutil, "disk_usage", lambda _: SimpleNamespace(free=0))
    assert save(6) == 5
    assert len(errors) == 1
