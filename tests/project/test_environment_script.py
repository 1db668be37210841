"""The Makefile's virtual environment: an old Python is refused, and what it left behind is replaced."""

from __future__ import annotations

import os
import subprocess
import sys
from pathlib import Path

import pytest

SCRIPT = Path(__file__).parents[2] / ".ci" / "environment.sh"


@pytest.mark.slow
def test_a_failed_start_does_not_stay_failed(tmp_path: Path) -> None:
    def run(command: str, python: object) -> subprocess.CompletedProcess[str]:
        variables = {**os.environ, "VENV": ".venv", "PYTHON": str(python)}
        return subprocess.run(["sh", SCRIPT, command], cwd=tmp_path, env=variables, capture_output=True, text=True)

    old = tmp_path / ".venv" / "bin" / "python"
    old.parent.mkdir(parents=True)
    old.write_text('#!/bin/sh\n[ "$1" = --version ] && echo Python 3.9.2\n')
    old.chmod(0o755)
    refused = run("create", old)
    assert (run("usable", old).returncode, refused.returncode) == (1, 1)
    assert "is Python 3.9.2. Install one and name it" in refused.stderr
    assert (run("create", sys.executable).returncode, run("usable", old).returncode) == (0, 0)
    assert len(list(tmp_path.glob(".venv-unusable-*/bin/python"))) == 1
