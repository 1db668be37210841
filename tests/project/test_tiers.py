"""The first tier of the tests stays free of trainings, no guarantee leaves CI, and CI keeps its budget.

`python tests/project/test_tiers.py` writes the list of guarantees again.
"""

from __future__ import annotations

import ast
import shutil
import subprocess
import sys
from pathlib import Path

import durations
import pytest

ROOT = Path(__file__).parents[2]
GUARANTEES = ROOT / "tests/guarantees.txt"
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


@pytest.mark.slow
def test_what_was_skipped_for_an_extra_runs_later_and_nothing_else(tmp_path: Path) -> None:
    shutil.copy(ROOT / "tests/conftest.py", tmp_path)
    (tmp_path / "test_cases.py").write_text(
        "import pytest\ndef test_plain(): pass\ndef test_case(): pytest.importorskip('an_extra')"
    )
    (tmp_path / "test_module.py").write_text("import pytest\npytest.importorskip('an_extra')\ndef test_whole(): pass")

    def list_passed(*options: str) -> list[str]:
        command = [sys.executable, "-m", "pytest", "-c", str(ROOT / "pyproject.toml"), "--rootdir", ".", "-rp", "."]
        command += ["-m", "first_tier", *options]
        done = subprocess.run(command, cwd=tmp_path, capture_output=True, text=True, timeout=120)
        return sorted(line.partition("::")[2] for line in done.stdout.splitlines() if line.startswith("PASSED"))

    assert list_passed() == ["test_plain"]
    (tmp_path / "an_extra.py").touch()
    assert list_passed("--remaining") == ["test_case", "test_whole"]


def list_guarantees() -> list[str]:
    """List the files and the functions that have the marker."""
    found = []
    for file in ROOT.glob("tests/*/**/test_*.py"):
        text = file.read_text(encoding="utf-8")
        name = file.relative_to(ROOT).as_posix()
        for node in ast.parse(text).body if "mark.guarantee" in text else ():
            if isinstance(node, ast.Assign) and "mark.guarantee" in ast.unparse(node):
                found.append(name)
            if isinstance(node, ast.FunctionDef) and "pytest.mark.guarantee" in map(ast.unparse, node.decorator_list):
                found.append(f"{name}::{node.name}")
    return sorted(found)


def test_the_marked_guarantees_are_those_of_the_list() -> None:
    assert list_guarantees() == GUARANTEES.read_text().splitlines()


def test_every_costly_test_has_a_capability_and_a_recorded_duration() -> None:
    tests = durations.list_tests()
    recorded = durations.read_recorded()
    assert [file for file in tests if not durations.find_capability(file)] == []
    costly = [
        (file, name) for file, own in tests.items() for name, markers in own.items() if markers & durations.COSTLY
    ]
    missing = [f"{file}::{name}" for file, name in costly if name not in recorded.get(file, {})]
    assert not missing, "run the whole files of these tests, and then `make durations`"
    assert durations.merge(recorded, {}, tests) == recorded, "`make durations` drops the tests that have left CI"


def test_no_capability_exceeds_its_share_of_the_budget() -> None:
    assert sum(own["percent"] for own in durations.LIMITS["capabilities"].values()) == pytest.approx(100)
    assert not durations.list_excesses(durations.read_recorded()), "mark weaker tests of these as `slow`"


def test_the_check_names_a_capability_on_a_machine_of_any_speed() -> None:
    recorded = durations.read_recorded()
    slower = {file: {name: 3 * seconds for name, seconds in own.items()} for file, own in recorded.items()}
    assert not durations.list_excesses(durations.scale_to_reference(slower, recorded))
    slower["training/test_race.py"]["test_new"] = 0.3 * durations.LIMITS["seconds"]
    (excess,) = durations.list_excesses(durations.scale_to_reference(slower, recorded))
    assert excess.startswith(durations.find_capability("training/test_race.py"))


if __name__ == "__main__":
    GUARANTEES.write_text("\n".join(list_guarantees()) + "\n")
