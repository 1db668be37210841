"""A time budget has no checkpoint of its own before it ends, and a command says what to do then."""

from __future__ import annotations

from pathlib import Path

import pytest

import slipstream as ss
from slipstream.store.run_lock import hold_directory


def test_judge_does_not_advise_training_again(tmp_path: Path) -> None:
    (tmp_path / "config.yaml").write_text("format: 5\nenv: CartPole-v1\n")
    (tmp_path / "budget.json").write_text("{}")
    with hold_directory(tmp_path), pytest.raises(ss.ConfigError, match="is still training it; wait for its end"):
        ss.judge(tmp_path)
    with pytest.raises(ss.ConfigError, match="time budget has not ended; `slipstream resume "):
        ss.judge(tmp_path)
