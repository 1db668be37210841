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


FAKE_PYTHON = """#!/bin/sh
case "$*" in
  *urlopen*) exit $UNREACHABLE ;;
  *"index versions"*) echo "Available versions: $VERSIONS" ;;
esac
"""


@pytest.mark.skipif(sys.platform != "linux", reason="only there does the default build bring CUDA")
@pytest.mark.parametrize(
    ("variables", "installed", "said"),
    [
        ({"UNREACHABLE": "0"}, "torch --index-url https://download.pytorch.org/whl/cpu", "without CUDA"),
        ({"VERSIONS": "2.16.0, 2.15.0+cpu, 2.14.0+cpu"}, "torch==2.15.0+cpu", "no CUDA"),
        ({"VERSIONS": "2.16.0, 2.15.0"}, "torch", "about 3 GB"),
        ({"UNREACHABLE": "0", "TORCH": "torch==2.9.1"}, "torch==2.9.1", "Installing torch==2.9.1"),
        (
            {"UNREACHABLE": "0", "TORCH": "torch==2.9.1+cpu", "TORCH_INDEX": "x"},
            "torch==2.9.1+cpu --index-url x",
            "+cpu",
        ),
        ({"TORCH": "torch==2.9.1+cpu"}, "torch==2.9.1+cpu", "+cpu"),
    ],
)
def test_torch_comes_without_cuda_where_it_can(tmp_path: Path, variables: dict, installed: str, said: str) -> None:
    (tmp_path / "bin").mkdir()
    for name, text in {"python": FAKE_PYTHON, "uv": '#!/bin/sh\nshift 4\necho "$*" >>installed\n'}.items():
        (tmp_path / "bin" / name).write_text(text)
        (tmp_path / "bin" / name).chmod(0o755)
    variables = {"PATH": os.environ["PATH"], "VENV": str(tmp_path), "UNREACHABLE": "1", **variables}
    done = subprocess.run(["sh", SCRIPT, "torch"], cwd=tmp_path, env=variables, capture_output=True, text=True)
    assert done.returncode == 0, done.stderr
    assert (tmp_path / "installed").read_text() == f"{installed}\n"
    assert said in done.stdout
