"""Every warning has one of three kinds, as all go through `warning.warn`."""

from __future__ import annotations

import ast
from pathlib import Path

import pytest

import slipstream
from slipstream.warning import warn

SOURCE = Path(slipstream.__file__).parent


def is_warning(call: ast.Call) -> bool:
    first = ast.unparse(call.args[0]).lstrip("f") if call.args else ""
    is_logged = first == "'warning'" and ast.unparse(call.func).endswith("log")
    return ast.unparse(call.func) == "warnings.warn" or is_logged or first.startswith("'warning: ")


def test_no_other_function_warns() -> None:
    files = [file for file in SOURCE.rglob("*.py") if file.name != "warning.py"]
    texts = {file: text for file in files if "warning" in (text := file.read_text(encoding="utf-8"))}
    found = [
        f"{file.relative_to(SOURCE)}:{node.lineno}"
        for file, text in texts.items()
        for node in ast.walk(ast.parse(text))
        if isinstance(node, ast.Call) and is_warning(node) and "removeprefix" not in ast.unparse(node.func)
    ]
    assert not found


def test_a_log_gets_the_kind_and_python_gets_the_line_of_the_caller() -> None:
    lines = []
    warn("speed", "slow", lambda level, message, **fields: lines.append((level, message, fields)))
    assert lines == [("warning", "slow", {"kind": "speed"})]
    with pytest.warns(UserWarning, match="slow") as caught:
        warn("speed", "slow")
    assert caught[0].filename == __file__
