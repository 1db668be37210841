"""The process that workers are forked from, and its use for one run after another."""

from __future__ import annotations

import os
import signal
import sys
import time
from pathlib import Path
from typing import Any

import pytest
from harness import until

import slipstream as ss
from slipstream.processes.launcher import Launcher, acquire, forget
from slipstream.processes.process_pool import Ended, ProcessPool


@pytest.mark.slow
def test_a_launcher_that_is_kept_forgets_its_jobs(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    """Closing ends the jobs alone; numbers begin anew and no end of an old job is taken for that of a new one."""
    import cloudpickle

    monkeypatch.setenv("SLIPSTREAM_STANDBY", "60")
    monkeypatch.setenv("XDG_RUNTIME_DIR", str(tmp_path))
    kept = Launcher()

    def start(number: int, call: Any) -> None:
        kept.send(
            {
                "id": number,
                "call": cloudpickle.dumps(call),
                "path": sys.path,
                "state": {},
                "output": str(tmp_path / "out"),
                "error": str(tmp_path / "error"),
            }
        )

    def hear(word: str) -> dict[str, Any]:
        deadline = time.monotonic() + 60
        while time.monotonic() < deadline:
            for m in kept.poll_messages():
                if word in m:
                    return m
            time.sleep(0.01)
        raise AssertionError(word)

    try:
        hear("ready")
        start(0, (time.sleep, (60,)))
        pid = hear("started")["pid"]
        kept.keep()
        assert acquire() is kept
        assert not Path(f"/proc/{pid}").exists()
        assert not kept.started
        start(0, (time.sleep, (0,)))
        assert hear("ended")["status"] == 0
        kept.keep()
        assert not kept.poll_messages()
        monkeypatch.setenv("OF_MINE", "1")  # workers would not have it
        new = acquire()
        assert new is not kept
        new.close()
    finally:
        forget()
    assert kept.closed
    [place] = (tmp_path / "slipstream").iterdir()  # of what stands by and has forked them
    os.kill(int(place.name.rpartition("-")[2]), signal.SIGTERM)
    until(lambda: not place.exists(), 10)


@pytest.mark.slow
def test_the_next_run_has_the_launcher_of_the_last(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    """Unless its workers would see another environment or directory."""

    def pids(n: int) -> set[int]:
        import bad_envs

        run = ss.train(bad_envs.Bad, workers=1, total_steps=100, run=tmp_path / str(n), show="none")
        assert run.steps >= 100
        launcher = acquire()
        assert launcher.threads == 1  # else it could not fork safely
        launcher.keep()
        return {launcher.process.pid}

    first = pids(0)
    assert pids(1) == first
    monkeypatch.chdir(tmp_path)
    assert pids(2) != first


def end_after(file: Path) -> None:
    until(file.exists, 60)


def test_a_pool_wakes_when_its_job_ends_and_sleeps_until_then(tmp_path: Path) -> None:
    pool = ProcessPool(tmp_path, None)
    if pool.solo:
        pytest.skip("only a launcher sends messages")
    try:
        pool.start(0, end_after, tmp_path / "end")
        until(lambda: not pool.poll_ended() and pool.has_begun(0), 60)
        begun = time.monotonic()
        pool.wait(0.05)
        assert time.monotonic() - begun >= 0.04
        (tmp_path / "end").touch()
        pool.wait(24 * 3600)  # a mere sleep would exceed the limit of a test
        assert pool.poll_ended() == [Ended(0, 0)]
    finally:
        pool.close(keep=True)
