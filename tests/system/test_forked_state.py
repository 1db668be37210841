"""Nothing that a call in a fork does reaches the process that has made it."""

from __future__ import annotations

import json
import multiprocessing
import os
import signal
import socket
import sqlite3
import sys
import tempfile
import time
from collections.abc import Callable
from contextlib import closing
from pathlib import Path

import numpy as np
import pytest

from slipstream.system.forked_call import call_in_fork

pytestmark = pytest.mark.skipif(sys.platform != "linux", reason="forks only on Linux")


@pytest.fixture(autouse=True)
def without_jax(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.delitem(sys.modules, "jax", raising=False)


def call(function: Callable[[], object]) -> object:
    """Return the function's result, or "failed"."""
    return json.loads(call_in_fork(lambda: json.dumps(function()).encode(), 60) or '"failed"')


@pytest.mark.parametrize("mode", ["rb", "r+b"])
def test_a_fork_reads_on_from_the_same_place_and_moves_no_offset(tmp_path: Path, mode: str) -> None:
    (tmp_path / "data").write_bytes(b"0123456789")
    with (tmp_path / "data").open(mode, buffering=0) as file:
        file.read(2)
        (tmp_path / "data").unlink()
        assert call(lambda: file.read(3).decode()) == "234"
        assert call(lambda: file.write(b"x")) == "failed"
        assert file.read() == b"23456789"


def test_an_unflushed_buffer_is_written_once(tmp_path: Path) -> None:
    with (tmp_path / "log").open("w") as file:
        file.write("own")
        assert call(lambda: print("of the fork", file=file, flush=True)) is None
    assert (tmp_path / "log").read_text() == "own"


def test_a_fork_neither_sends_nor_receives() -> None:
    ours, theirs = socket.socketpair()
    reader, writer = os.pipe()
    with ours, theirs, open(reader, "rb", 0) as pipe, open(writer, "wb", 0) as end:
        theirs.send(b"answer")
        end.write(b"line")
        for use in (lambda: ours.send(b"request"), lambda: ours.recv(9).decode(), lambda: pipe.read(4).decode()):
            assert call(use) == "failed"
        assert call(lambda: ours.shutdown(socket.SHUT_RDWR)) == "failed"
        ours.send(b"own")
        assert (ours.recv(9), theirs.recv(9), pipe.read(4)) == (b"answer", b"own", b"line")


def test_shared_memory_and_its_locks_stay_as_they_are(tmp_path: Path) -> None:
    table = np.memmap(tmp_path / "table", mode="w+", shape=4)
    lock = multiprocessing.Lock()
    assert call(lambda: int(table.sum())) == 0
    assert call(lambda: table.fill(1)) == call(lock.acquire) == "failed"
    assert not table.any()
    assert lock.acquire(block=False)


def test_a_database_is_read_but_no_fork_is_made_within_a_transaction(tmp_path: Path) -> None:
    with closing(sqlite3.connect(tmp_path / "base")) as base:
        with base:
            base.execute("create table days as select 1 as demand")
        assert call(lambda: base.execute("select * from days").fetchall()) == [[1]]
        assert call(lambda: base.executescript("delete from days") and None) == "failed"
        base.execute("insert into days values (2)")
        assert call(lambda: "forked") == "failed"
        base.commit()
        assert base.execute("select * from days").fetchall() == [(1,), (2,)]


def test_no_finalizer_and_no_handler_of_the_program_runs_in_a_fork(tmp_path: Path) -> None:
    kept = [tempfile.TemporaryDirectory(dir=tmp_path)]
    before = signal.signal(signal.SIGUSR1, lambda *_: (tmp_path / "handled").touch())
    try:
        assert call(kept.clear) is None
        assert call(lambda: os.kill(os.getpid(), signal.SIGUSR1) or time.sleep(1)) == "failed"
    finally:
        signal.signal(signal.SIGUSR1, before)
    assert list(tmp_path.iterdir()) == [Path(kept[0].name)]
    kept[0].cleanup()
