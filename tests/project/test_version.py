"""A bug report can say which code it means."""

from __future__ import annotations

import json
import shutil
import subprocess
import tomllib
from pathlib import Path

import pytest

import slipstream as ss
from slipstream.cli import main as cli
from slipstream.version import COMMIT_FILE, describe_version, find_commit

ROOT = Path(__file__).parents[2]


def test_all_files_name_one_version(capsys: pytest.CaptureFixture[str]) -> None:
    assert tomllib.loads((ROOT / "pyproject.toml").read_text())["project"]["version"] == ss.__version__
    assert f'version: "{ss.__version__}"' in (ROOT / "CITATION.cff").read_text()
    assert f"\n## {'.'.join(ss.__version__.split('.')[:2])}" in (ROOT / "CHANGELOG.md").read_text(encoding="utf-8")
    assert cli.run(["--version"]) == 0
    assert capsys.readouterr().out.split()[0] == ss.__version__


@pytest.mark.skipif(not shutil.which("git"), reason="needs git")
def test_the_commit_is_of_a_checkout_or_a_build_and_never_the_users(tmp_path: Path) -> None:
    git = ["git", "-C", str(tmp_path), "-c", "user.name=A", "-c", "user.email=a@example.org"]
    subprocess.run([*git, "init", "-q"], check=True)
    subprocess.run([*git, "commit", "-q", "--allow-empty", "--no-gpg-sign", "--no-verify", "-m", "Begin"], check=True)
    assert find_commit(tmp_path / "src/slipstream") == subprocess.check_output([*git, "rev-parse", "HEAD"]).decode()[:8]
    assert not find_commit(tmp_path / "vendor/slipstream")
    assert not find_commit(tmp_path / "archive/src/slipstream")
    (built := tmp_path / "site-packages/slipstream").mkdir(parents=True)
    (built / COMMIT_FILE).write_text("0123abcd\n")
    assert find_commit(built) == "0123abcd"


@pytest.mark.skipif(not shutil.which("git"), reason="needs git")
@pytest.mark.parametrize(("file", "is_modified"), [("src/slipstream/ppo.py", True), ("README.md", False)])
def test_an_edited_source_is_not_taken_for_its_commit(file: str, is_modified: bool, tmp_path: Path) -> None:
    git = ["git", "-C", str(tmp_path), "-c", "user.name=A", "-c", "user.email=a@example.org"]
    (tmp_path / "src/slipstream").mkdir(parents=True)
    (tmp_path / file).write_text("released")
    for command in ("init -q", "add .", "commit -q --no-gpg-sign --no-verify -m Begin"):
        subprocess.run([*git, *command.split()], check=True)
    (tmp_path / file).write_text("edited")
    assert find_commit(tmp_path / "src/slipstream").endswith(", modified") == is_modified


@pytest.mark.heavy
def test_the_doctor_names_the_code(capsys: pytest.CaptureFixture[str]) -> None:
    cli.run(["doctor", "--json"])
    assert f"Slipstream {describe_version()}, Python" in capsys.readouterr().out


@pytest.mark.trains
def test_a_run_names_its_code(tmp_path: Path) -> None:
    run = ss.train("CartPole-v1", total_steps=200, backend="thread", verdict=False, run=tmp_path, show="none")
    assert run.summary["slipstream"] == describe_version()
    assert json.loads((tmp_path / "parts.json").read_text())[0]["slipstream"] == describe_version()
