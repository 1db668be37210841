"""A launcher that stays ready between commands, where the user asks for it."""

from __future__ import annotations

import os
import signal
import subprocess
import sys
import time
from collections.abc import Iterator
from pathlib import Path

import pytest
from harness import environment, finish, running, start, until

from slipstream.processes.launcher import get_inherited_state
from slipstream.system import standby

TRAIN = [f"{Path(sys.executable).parent}/slipstream", "train", "CartPole-v1", "--workers", "1", "--show", "none"]


def short(run: str, cwd: Path) -> subprocess.CompletedProcess[str]:
    """A command that trains for a moment."""
    command = [*TRAIN, "--total-steps", "100", "--run", run]
    return subprocess.run(command, cwd=cwd, env=environment(), capture_output=True, text=True, timeout=90, check=False)


@pytest.fixture
def room(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Iterator[Path]:
    """Where launchers wait; none is left there."""
    monkeypatch.setenv("XDG_RUNTIME_DIR", str(tmp_path))
    monkeypatch.setenv(standby.VARIABLE, "60")
    yield tmp_path / "slipstream"
    for pid in waiting(tmp_path / "slipstream"):
        os.kill(pid, signal.SIGKILL)


def waiting(room: Path) -> list[int]:
    """Processes that wait for a command."""
    return [int(place.name.rpartition("-")[2]) for place in room.glob("*-*")]


def children(pid: int) -> list[int]:
    """Processes that one has started and that live."""
    return [int(child) for child in Path(f"/proc/{pid}/task/{pid}/children").read_text().split() if running(child)]


@pytest.mark.slow
def test_commands_have_launchers_of_one_process(room: Path, tmp_path: Path) -> None:
    """Also in other directories and at the same time; what waits holds nobody's output open, and outlives them all."""
    first = short("1", tmp_path)
    assert first.returncode == 0, first.stderr
    [kept] = waiting(room)
    assert os.readlink(f"/proc/{kept}/cwd") == "/"
    elsewhere = tmp_path / "elsewhere"
    elsewhere.mkdir()

    process = start("train", "CartPole-v1", "--target-return", "none", "--run", "2", cwd=tmp_path)
    try:
        until(lambda: (tmp_path / "2" / "log.jsonl").read_text().count('"started"'), 60)
        beside = short("3", elsewhere)
        assert beside.returncode == 0, beside.stderr
        assert (elsewhere / "3" / "checkpoints").is_dir()
        assert waiting(room) == [kept]
        [launcher] = children(kept)
        assert os.readlink(f"/proc/{launcher}/cwd") == str(tmp_path)
        assert os.getpgid(launcher) == os.getpgid(process.pid)  # Ctrl-Z stops all of them
        workers = children(launcher)
        assert workers
    finally:
        process.kill()
        finish(process)
    until(lambda: not any(running(pid) for pid in (launcher, *workers)), 5)
    assert waiting(room) == [kept]
    os.kill(kept, signal.SIGTERM)
    until(lambda: not waiting(room), 5)

    (room / f"{standby.compute_launcher_key(get_inherited_state())}-1").touch()  # of one that was killed
    assert standby.adopt(standby.compute_launcher_key(get_inherited_state()), get_inherited_state()) is None
    assert waiting(room) == []


@pytest.mark.slow
def test_a_command_that_has_not_waited_for_its_launcher_hears_nothing_of_it(room: Path, tmp_path: Path) -> None:
    """It has handed over its output by then, which stays open until that launcher has ended."""
    assert short("1", tmp_path).returncode == 0
    [kept], [place] = waiting(room), room.glob("*-*")
    impatient = f"""
import os, signal
from slipstream.processes import launcher
from slipstream.system import standby
standby.ANSWER_SECONDS = 0.2
assert standby.adopt({place.name.partition("-")[0]!r}, launcher.get_inherited_state()) is None
os.kill({kept}, signal.SIGCONT)
"""
    os.kill(kept, signal.SIGSTOP)
    done = subprocess.run([sys.executable, "-c", impatient], capture_output=True, text=True, timeout=60, check=False)
    assert (done.returncode, done.stderr) == (0, "")
    assert waiting(room) == [kept]


@pytest.mark.slow
def test_it_ends_with_its_session(room: Path, tmp_path: Path) -> None:
    """One whose first process had gone before, as under a scheduler, leaves it its time."""

    def session(script: str) -> None:
        subprocess.run(
            ["setsid", "bash", "-c", script],
            cwd=tmp_path,
            env=environment(),
            timeout=90,
            check=True,
            stdout=subprocess.DEVNULL,
            stderr=subprocess.DEVNULL,
        )

    command = " ".join([*TRAIN, "--total-steps", "100", "--run"])
    session(f"{command} 1; ls slipstream > there")
    assert len((tmp_path / "there").read_text().splitlines()) == 1
    until(lambda: not waiting(room), 5)
    session(f"(while kill -0 $$; do sleep 0.1; done; {command} 2; echo > ended) &")
    until(lambda: (tmp_path / "ended").exists(), 90)
    time.sleep(0.5)
    assert len(waiting(room)) == 1


def test_a_launcher_serves_only_identical_commands(room: Path, tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    """What workers inherit is the same, and so is the installed code; what it has not imported may differ."""
    before = standby.compute_launcher_key(get_inherited_state())
    monkeypatch.setenv("OLDPWD", "/somewhere")  # by the shell
    monkeypatch.setenv("SDL_AUDIODRIVER", "dsp")  # by gymnasium, where it has drawn a picture
    monkeypatch.syspath_prepend(str(tmp_path))
    (tmp_path / "mine.py").touch()
    assert standby.compute_launcher_key(get_inherited_state()) == before
    with monkeypatch.context() as other:
        other.setenv("OMP_WAIT_POLICY", "ACTIVE")
        assert standby.compute_launcher_key(get_inherited_state()) != before
    (tmp_path / "numpy").mkdir()
    assert standby.compute_launcher_key(get_inherited_state()) == before
    (tmp_path / "numpy" / "__init__.py").touch()
    assert standby.compute_launcher_key(get_inherited_state()) != before


def test_others_cannot_look_into_the_directory(room: Path) -> None:
    """One that they can is not used."""
    room.mkdir(mode=0o755)
    room.chmod(0o755)
    with pytest.raises(PermissionError, match="alone"):
        standby._make_private_directory()
    assert standby.adopt("key", get_inherited_state()) is None


def test_a_time_that_is_none(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    """Said in one line, with what is allowed."""
    monkeypatch.setenv(standby.VARIABLE, "long")
    done = short("r", tmp_path)
    assert done.returncode == 2
    assert (
        done.stderr
        == f"slipstream: {standby.VARIABLE}: 'long' is not a number of seconds, such as 300; 0 is not at all\n"
    )
