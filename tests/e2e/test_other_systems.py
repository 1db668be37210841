"""The code path of macOS, run on Linux without what only Linux has; and the refusal on Windows."""

from __future__ import annotations

import errno
import os
import re
import signal
import subprocess
import sys
from pathlib import Path

import psutil
import pytest
from harness import HERE, finish, until

import slipstream as ss
from slipstream.store import run_lock
from slipstream.system import locks, signals
from slipstream.system.shared_memory import allocate
from slipstream.tools.report import control


def like_macos(directory: Path, *arguments: object) -> subprocess.Popen[str]:
    (directory / "tmp").mkdir(exist_ok=True)
    environ = {**os.environ, "PYTHONPATH": str(HERE / "like_macos"), "TMPDIR": f"{directory}/tmp"}
    return subprocess.Popen(
        [sys.executable, "-m", "slipstream", *map(str, arguments)],
        env=environ,
        cwd=directory,
        text=True,
        stdout=subprocess.PIPE,
        stderr=subprocess.PIPE,
        process_group=0,
    )


@pytest.mark.guarantee
@pytest.mark.trains
@pytest.mark.quiet
def test_a_killed_run_leaves_no_process_and_its_resumption_removes_its_segment(tmp_path: Path) -> None:
    options = ["--workers", 2, "--update", "sync", "--trace", "--target-return", None, "--watch.checkpoint-every", 0.5]
    process = like_macos(tmp_path, "train", "CartPole-v1", "--run", "r", "--total-steps", 10**9, *options)
    try:
        until(lambda: process.poll() is not None or list(tmp_path.glob("r/checkpoints/0*")), 120)
        assert process.poll() is None, finish(process)
        workers = psutil.Process(process.pid).children()
        commands = [worker.cmdline() for worker in workers]  # the workers end with the run
    finally:
        process.send_signal(signal.SIGKILL)
    assert sum("slipstream.processes.solo" in command for command in commands) >= 2, "one interpreter for each worker"
    finish(process)
    until(lambda: not any(worker.is_running() and worker.status() != psutil.STATUS_ZOMBIE for worker in workers))
    (left,) = tmp_path.glob("tmp/slipstream-*.segment")
    done = finish(like_macos(tmp_path, "resume", "r", "--limits.max-seconds", 0.1, "--workers", 1), 120)
    assert done.code == 0, done
    assert not left.exists()
    assert not list(tmp_path.glob("tmp/*.segment"))


@pytest.mark.trains
def test_actors_a_learner_and_a_replay_buffer(tmp_path: Path) -> None:
    options = ["--algorithm", "dqn", "--workers", 1, "--replay.learners", 1, "--replay.start", 200, "--json"]
    done = finish(like_macos(tmp_path, "train", "CartPole-v1", "--run", "r", "--total-steps", 5_000, *options), 180)
    assert done.code == 0, done
    assert done.json["updates"] > 0
    assert done.json["peak_memory_mib"] > 100
    assert ss.replay(tmp_path / "r").identical


def test_storage_is_allocated_where_the_file_system_cannot_preallocate(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    def unsupported(*_: int) -> None:
        raise OSError(errno.EOPNOTSUPP, "as on ZFS")

    monkeypatch.setattr(os, "posix_fallocate", unsupported, raising=False)
    with (tmp_path / "file").open("wb") as file:
        allocate(file.fileno(), 5_000_001)
    assert (tmp_path / "file").read_bytes() == bytes(5_000_001)


@pytest.mark.trains
def test_without_proc_a_program_that_trains_in_a_thread_gets_no_sigterm(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    for module in (locks, signals):
        monkeypatch.setattr(module, "Path", lambda path: Path(path.replace("/proc", "/no-proc")))
    monkeypatch.setattr(control.signal, "SIGTERM", 0)  # harmless, should the test fail
    live = ss.start("CartPole-v1", run=tmp_path, workers=1, total_steps=10**9, target_return=None, backend="thread")
    try:
        until(lambda: run_lock.find_trainer(tmp_path))
        with pytest.raises(ss.ConfigError, match="SIGTERM would end"):
            control.stop(tmp_path)
    finally:
        live.stop()
        live.wait()


def test_only_one_package_tests_the_platform() -> None:
    package = Path(ss.__file__).parent
    specific = re.compile(r"sys\.platform|os\.(name|pwrite|replace|O_CLOEXEC)\b|import (fcntl|resource|msvcrt)|SIGKILL")
    files = [file for file in package.rglob("*.py") if specific.search(file.read_text(encoding="utf-8"))]
    assert {file.parent.name for file in files} == {"system"}, files
