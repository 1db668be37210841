"""When checkpoints are due, on a simulated clock."""

from __future__ import annotations

from pathlib import Path
from types import SimpleNamespace
from typing import Any

import pytest

from slipstream.training.session import checkpoint_pauses


@pytest.mark.parametrize(
    ("every", "expected"), [(60, [5, 10, 20, 40, 80, 140]), (30, [5, 10, 20, 40, 70, 100, 130]), (0, [])]
)
def test_early_checkpoints_double_their_interval(
    every: float, expected: list[int], tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    now = 1000.0
    monkeypatch.setattr(checkpoint_pauses, "time", SimpleNamespace(monotonic=lambda: now))
    run = SimpleNamespace(watch=SimpleNamespace(checkpoint_every=every))
    context: Any = SimpleNamespace(run=run, store=None, supervisor=None, save_soon=False, directory=tmp_path)
    schedule, times = checkpoint_pauses.Checkpointing(context), []
    for second in range(150):
        now = 1000.0 + second
        if schedule.is_due():
            times.append(second)
            schedule.saved = now
    assert times == expected
