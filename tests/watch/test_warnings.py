"""What the user asked for and did not get is a warning in the terminal, whichever process finds it out."""

from __future__ import annotations

from pathlib import Path
from typing import Any

import pytest

import slipstream as ss
from slipstream.watch.log import Log
from slipstream.watch.warnings import Warnings


@pytest.mark.trains
@pytest.mark.parametrize(("show", "options"), [("plain", {}), ("json", {}), ("plain", {"population": 2})], ids=str)
def test_a_failed_compilation_and_an_ignored_option(
    show: str, options: dict[str, Any], tmp_path: Path, monkeypatch: pytest.MonkeyPatch, capsys: Any
) -> None:
    monkeypatch.setenv("CXX", "no-such-compiler")
    ss.train(
        "CartPole-v1",
        compile=True,
        net={"core_size": 7},
        workers=2,
        backend="thread",
        total_steps=500,
        run=tmp_path / "run",
        show=show,
        **options,
    )
    printed = capsys.readouterr()
    text = printed.err if show == "json" else printed.out
    assert text.count("warning: compile: the loss runs in eager torch, as there is no C++ compiler") == 1
    assert text.count("warning: net.core_size: 7 changes nothing") == 1


def test_each_kind_of_warning_is_shown_once_and_only_when_whole(tmp_path: Path) -> None:
    log = Log(tmp_path)
    log("warning", "of an earlier part of the run")
    warnings = Warnings(log.path)
    for update in range(3):
        log("warning", f"update {update}: not finite")
    log("info", "warning")
    log("warning", "is 0", alarm="entropy")
    with log.path.open("a") as file:
        file.write('{"level": "warning", "mess')
        file.flush()
        assert [each.text for each in warnings.poll()] == ["warning: update 0: not finite", "entropy: is 0"]
        file.write('age": "late"}\n')
    assert [each.text for each in warnings.poll()] == ["warning: late"]
    log.close()
