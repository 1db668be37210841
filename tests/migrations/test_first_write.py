"""The first command that writes into a run of an earlier format keeps a copy of it, and no failure loses the run."""

from __future__ import annotations

import errno
import os
import random
import shutil
import signal
import sys
from pathlib import Path

import numpy as np
import pytest
from stored_data import copy_stored, hash_files

import slipstream as ss
from slipstream.migrations import FORMAT, backup
from slipstream.store.run_lock import hold_directory
from slipstream.store.segments_file import read_segments
from slipstream.tools.report.write import report

pytestmark = [pytest.mark.guarantee, pytest.mark.trains]
QUICK = {"backend": "thread", "verdict": False, "show": "none"}
FIRST = "runs-format-1/avx2/cartpole-a3c"
KILLS = 30
CHANGES = ("open", "os.mkdir", "os.rename", "os.remove", "os.truncate", "os.utime", "os.chmod")


def list_visible(files: dict[str, str]) -> dict[str, str]:
    return {name: digest for name, digest in files.items() if not Path(name).name.startswith(".")}


def resume_briefly(run: Path) -> int:
    return ss.resume(run, total_steps=ss.load(run, "last").steps + 100, **QUICK).steps


@pytest.mark.parametrize(("name", "commit"), [(FIRST, "b0a9f86"), ("runs-format-4/pendulum-rounds", "08393bc")])
def test_a_resume_keeps_the_run_as_it_was_and_what_follows_replays(name: str, commit: str, tmp_path: Path) -> None:
    run = copy_stored(name, tmp_path)
    before = list_visible(hash_files(run))
    start = ss.load(run, "last").checkpoint.name
    resume_briefly(run)
    assert (run / "config.yaml").read_text().startswith(f"format: {FORMAT}\n")
    assert (run / "log.jsonl").read_text().count(f"{commit}) has stored this run; it continues with today's") == 1
    resume_briefly(run)
    assert hash_files(run / backup.FOLDER) == before
    assert (run / "log.jsonl").read_text().count("has stored this run") == 1
    replayed = ss.replay(run, begin=start)
    assert (replayed.identical, replayed.compared_with_checkpoint) == (True, True)
    assert replayed.begun == read_segments(run)[1]["entry"] > 0


def test_a_difference_names_the_commit_the_copy_and_the_part_that_replays(tmp_path: Path) -> None:
    run = copy_stored("runs-format-2/cartpole-rnd-best", tmp_path)  # its RND saw other inputs
    start = ss.load(run, "last").checkpoint.name
    resume_briefly(run)
    with pytest.raises(ss.RunFailed) as error:
        ss.replay(run)
    for words in ("commit 13d0cc3", f"slipstream replay {run / backup.FOLDER}`", f"--from {start}`"):
        assert words in str(error.value)
    assert ss.replay(run, begin=start).identical


def test_judge_keeps_the_verdict_that_it_replaces(tmp_path: Path) -> None:
    run = copy_stored("runs-0.9/heater-tuned", tmp_path)
    before = list_visible(hash_files(run))
    ss.judge(run, show="none")
    assert hash_files(run)["verdict.json"] != before["verdict.json"]
    assert hash_files(run / backup.FOLDER) == before


def test_a_population_has_one_copy_with_all_its_members(tmp_path: Path) -> None:
    run = copy_stored("runs-0.10/tools/population", tmp_path)
    before = list_visible(hash_files(run))
    ss.resume(run, total_steps=ss.load(run).run.total_steps + 200, verdict=False, show="none")
    assert list(run.rglob(backup.FOLDER)) == [run / backup.FOLDER]
    assert hash_files(run / backup.FOLDER) == before


def test_a_new_run_gets_no_copy(tmp_path: Path) -> None:
    run = ss.train("CartPole-v1", total_steps=100, workers=1, run=tmp_path / "run", **QUICK).directory
    resume_briefly(run)
    assert not (run / backup.FOLDER).exists()


@pytest.mark.parametrize("files", [0, 3, 8])
def test_a_full_disk_stops_it_before_any_change(files: int, tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    run = copy_stored(FIRST, tmp_path)
    before = hash_files(run)
    room = iter(range(files))
    copy = shutil.copyfileobj

    def copy_until_full(source: object, target: object) -> None:
        if next(room, None) is None:
            raise OSError(errno.ENOSPC, os.strerror(errno.ENOSPC))
        copy(source, target)

    with monkeypatch.context() as patch:
        patch.setattr(shutil, "copyfileobj", copy_until_full)
        with pytest.raises(ss.ConfigError, match=r"No space left on device.*The run is unchanged"):
            resume_briefly(run)
    assert hash_files(run).keys() - before.keys() <= {".lock"}
    assert list_visible(hash_files(run)) == list_visible(before)
    with hold_directory(run):
        assert hash_files(run / backup.FOLDER) == list_visible(before)


def resume_until_killed(run: Path, moment: int | None) -> int:
    """Resume in a child that is killed before its change number `moment`; return the changes until the recording's."""
    steps = ss.load(run, "last").steps
    counter = run.with_name("changes")
    child = os.fork()
    if child:
        status = os.waitpid(child, 0)[1]
        assert os.waitstatus_to_exitcode(status) == -signal.SIGKILL
        return counter.stat().st_size

    descriptor = os.open(counter, os.O_WRONLY | os.O_CREAT | os.O_TRUNC)

    def count_change(event: str, arguments: tuple[object, ...]) -> None:
        if event not in CHANGES or not str(arguments[0]).startswith(str(run)):
            return
        if event == "open" and not arguments[2] & (os.O_WRONLY | os.O_RDWR):
            return
        path = str(arguments[0])
        is_migrated = event == "open" and path.endswith("metrics.jsonl") and backup.FOLDER not in path
        if is_migrated or os.fstat(descriptor).st_size == moment:
            os.kill(os.getpid(), signal.SIGKILL)
        os.write(descriptor, b".")

    try:
        sys.addaudithook(count_change)
        ss.resume(run, total_steps=steps + 100, **QUICK)
    finally:
        os._exit(1)


@pytest.mark.skipif(sys.platform != "linux", reason="it forks")
def test_a_run_of_format_1_opens_after_a_kill_at_any_moment_of_its_migration(tmp_path: Path) -> None:
    original = copy_stored(FIRST, tmp_path / "original")
    before = list_visible(hash_files(original))
    expected = ss.load(original)
    changes = resume_until_killed(copy_stored(FIRST, tmp_path / "counted"), None)
    formats = set()
    for moment in [*random.Random(0).sample(range(changes - 1), KILLS - 1), changes - 1]:
        run = copy_stored(FIRST, tmp_path / str(moment))
        assert resume_until_killed(run, moment) == moment
        np.testing.assert_array_equal(ss.load(run).weights, expected.weights)
        assert ss.diff(run, original).first is None
        assert run.name in report([run], tmp_path / "report.html").read_text()
        formats.add((run / "config.yaml").read_text().startswith("format"))
        assert resume_briefly(run) >= expected.steps + 100
        assert hash_files(run / backup.FOLDER) == before
    assert formats == {False, True}
