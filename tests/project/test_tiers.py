"""The first tier of the tests stays free of trainings."""

from __future__ import annotations

import shutil
import subprocess
import sys
from pathlib import Path

import pytest

ROOT = Path(__file__).parents[2]
TESTS = """
import pytest

import slipstream as ss


def train(place):
    ss.train("CartPole-v1", total_steps=200, workers=1, backend="thread", verdict=False, run=place / "run", show="none")


def test_without_marker(tmp_path):
    train(tmp_path)


@pytest.mark.trains
@pytest.mark.smoke
def test_with_marker(tmp_path):
    train(tmp_path)


def test_without_training(tmp_path):
    assert not list(tmp_path.iterdir())
"""


@pytest.mark.trains
def test_only_a_training_without_its_marker_fails(tmp_path: Path) -> None:
    shutil.copy(ROOT / "tests/conftest.py", tmp_path)
    (tmp_path / "test_three.py").write_text(TESTS)
    command = [sys.executable, "-m", "pytest", "-c", str(ROOT / "pyproject.toml"), "--rootdir", ".", "test_three.py"]
    done = subprocess.run([*command, "--basetemp", "runs"], cwd=tmp_path, capture_output=True, text=True, timeout=120)
    assert "3 passed, 1 error" in done.stdout, done.stdout
    assert "ERROR at teardown of test_without_marker" in done.stdout
