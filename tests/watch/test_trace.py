"""Spans in their file, the timeline made of them, and what a budget says: on made-up times."""

from __future__ import annotations

import errno
import os
import signal
from pathlib import Path
from time import perf_counter
from typing import Any

import numpy as np
import pytest
from helpers import assert_wellformed

from slipstream.config.files import run_from_dict, save_config
from slipstream.errors import ConfigError
from slipstream.planning.completion import complete_run
from slipstream.store import timing
from slipstream.store.counters import ROW, Counter
from slipstream.tools import timeline as trace
from slipstream.watch import budget

C = Counter


def quiet(*a: Any, **k: Any) -> None:
    """A log that nobody reads."""


def made(*rows: tuple[Any, ...]) -> Any:
    """Spans from (what, begun, ended, version, amount)."""
    return np.array([(begun, ended, *(*more, 0, 0)[:2], what) for what, begun, ended, *more in rows], timing.SPAN)


def kept(file: Path, count: int) -> Any:
    """Spans 0, 1, 2, … written to a file."""
    ring = timing.SpanRing(file)
    for i in range(count):
        ring.write(C.T_PULL, float(i), i + 0.5, i, 0)
    return timing.read(file)


# -- the file ------------------------------------------------------------------------------------------


def test_a_span_is_a_record_and_seconds_in_the_row(tmp_path: Path) -> None:
    book = timing.Spans(np.zeros(ROW))
    book.add(C.T_PULL, perf_counter() - 1.0)
    book.keep(tmp_path / "0-0.spans", quiet)
    begun = perf_counter() - 2.0
    now = book.add(C.T_BLOCKED, begun, 7, -1)
    found, lost = timing.read(tmp_path / "0-0.spans")
    assert lost == 0
    assert found.tolist() == [(begun, now, 7, -1, C.T_BLOCKED)]  # nothing of the time before it was asked for
    assert book.row[C.T_PULL] == pytest.approx(1.0, abs=0.5)
    assert book.row[C.T_BLOCKED] == book.row[C.T_WAIT] == pytest.approx(now - begun)


def test_a_full_file_keeps_the_newest(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(timing, "MAX_SPANS", 8)
    assert kept(tmp_path / "a", 7)[0]["version"].tolist() == list(range(7))
    found, lost = kept(tmp_path / "b", 21)
    assert found["version"].tolist() == list(range(14, 21))  # one place may be half overwritten
    assert lost == 14
    assert (tmp_path / "b").stat().st_size == timing.HEADER + 8 * timing.SPAN.itemsize


@pytest.mark.guarantee
def test_spans_of_a_killed_process_are_there(tmp_path: Path) -> None:
    pid = os.fork()
    if not pid:
        kept(tmp_path / "0-0.spans", 5)
        os.kill(os.getpid(), signal.SIGKILL)
    assert os.WTERMSIG(os.waitpid(pid, 0)[1]) == signal.SIGKILL
    assert timing.read(tmp_path / "0-0.spans")[0]["version"].tolist() == list(range(5))


def test_a_full_disk_means_no_trace_and_a_line_in_the_log(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    def full(*_: Any) -> None:
        raise OSError(errno.ENOSPC, "No space left on device")

    monkeypatch.setattr(os, "posix_fallocate", full)
    book, said = timing.Spans(np.zeros(ROW)), []
    book.keep(tmp_path / "0-0.spans", lambda level, text, **fields: said.append((level, text)))
    book.add(C.T_PULL, perf_counter())
    assert said == [("warning", "no trace of this worker, which needs 8 MiB: No space left on device")]
    assert not list(tmp_path.iterdir())


# -- the timeline --------------------------------------------------------------------------------------

LIFE = made(
    (C.T_PULL, 10.0, 10.1, 3),
    (C.T_ENVIRONMENT, 10.3, 10.4),
    (C.T_ENVIRONMENT, 10.5, 10.7),
    (C.T_COLLECT, 10.2, 10.8, 3, 16),
    (C.T_GRADIENT, 10.8, 11.0, 3),
    (C.T_WAIT, 11.0, 11.1),
    (C.T_APPLY, 11.1, 11.2, 6, 2),
    (C.T_PULL, 11.3, 11.4, 6),
    (C.T_ENVIRONMENT, 11.6, 11.7),
)


def test_the_timeline_of_a_life() -> None:
    events = list(
        trace.build_timeline({0: {0: LIFE, 1: made((C.T_PULL, 12.0, 12.5, 9))}}, {0: "worker 0"}, "run", 10.0)
    )
    assert_wellformed(events)
    spans_of = {name: [(e["ts"], e["dur"]) for e in events if e["name"] == name] for name in ("act", "collect")}
    assert spans_of["collect"] == [(200_000.0, 600_000.0)]
    # between the steps of the environment; not the time before the rollout, nor that after a pull of the unfinished one
    assert spans_of["act"] == [(200_000.0, 100_000.0), (400_000.0, 100_000.0), (1_400_000.0, 200_000.0)]
    assert [e["args"] for e in events if e["name"] == "apply"] == [{"version": 6, "staleness": 2}]
    assert [e["args"] for e in events if e["name"] == "thread_name"] == [{"name": "worker 0"}]
    assert [e["ts"] for e in events if e["name"] == "started again (1)"] == [2_000_000.0]
    steps = [e["args"]["steps/s"] for e in events if e["name"] == "steps/s"]
    assert sum(steps) * 0.1 == pytest.approx(16)
    assert max(e["args"]["staleness"] for e in events if e["name"] == "staleness") == 2


# -- the budget ----------------------------------------------------------------------------------------


def test_times_add_up() -> None:
    row = np.zeros(ROW)
    row[[C.T_COLLECT, C.T_ENVIRONMENT, C.T_GRADIENT, C.T_PULL, C.T_APPLY]] = 5.0, 3.0, 4.0, 0.5, 0.25
    row[[C.T_WAIT, C.T_BLOCKED, C.T_SEND, C.T_PAUSED]] = 1.5, 1.0, 0.125, 0.0625
    found = budget.sum_phase_seconds(row, hub=False)
    assert found == {
        "environment": 3.0,
        "act": 2.0,
        "batch": 0.0,
        "gradient": 4.0,
        "apply": 0.25,
        "pull": 0.5,
        "send": 0.125,
        "lock": 0.5,
        "wait": 1.0,
        "pause": 0.0625,
    }
    assert set(found) == set(budget.WHAT)
    assert sum(budget.to_fractions(found).values()) == pytest.approx(1)
    row[[C.T_COLLECT, C.T_ENVIRONMENT, C.T_IDLE, C.T_BLOCKED, C.T_WAIT]] = 5.0, 0.0, 4.0, 0.0, 0.0
    learner = budget.sum_phase_seconds(row, hub=True)  # it waits for rollouts while it collects a batch
    assert (learner["wait"], learner["batch"], learner["act"]) == (4.0, 1.0, 0.0)


def share(**parts: float) -> dict[str, float]:
    """Shares of a worker's time; the rest is spent on gradients."""
    return {**dict.fromkeys(budget.WHAT, 0.0), "gradient": 1 - sum(parts.values()), **parts}


IMPALA, DQN = {"algorithm": "impala"}, {"algorithm": "dqn"}
CASES = [
    ({}, [share(environment=0.71)], None, "environment", "71 % of the workers' time goes to stepping environments"),
    ({}, [share(act=0.6, environment=0.2)], None, "act", "more parallel environments (--copies)"),
    ({}, [share(lock=0.1, wait=0.1)], None, "gradient", "80 % of the workers' time goes to losses and gradients"),
    ({}, [share(lock=0.2), share(lock=0.6)], None, "lock", "workers wait for the lock 40 % of the time"),
    ({"update": "sync"}, [share(wait=0.5)], None, "wait", "workers wait for each other 50 % of the time"),
    (
        {"update": "server"},
        [share(wait=0.5)],
        share(wait=0.1),
        "wait",
        "for the server 50 % of the time, which is busy",
    ),
    ({"update": "server"}, [share(wait=0.5)], share(wait=0.9), "wait", "though the server is idle 90 %"),
    (
        IMPALA,
        [share(environment=0.8)],
        share(wait=0.62),
        "wait",
        "the learner waits for rollouts 62 % of the time: add",
    ),
    (IMPALA, [share(wait=0.7)], share(wait=0.1), "wait", "actors wait for the learner 70 % of the time"),
    (IMPALA, [share(environment=0.9)], share(batch=0.2), "gradient", "80 % of the learner's time goes to losses"),
    (DQN, [share(wait=0.7)], share(), "wait", "--replay.samples-per-insert"),
]


@pytest.mark.parametrize(("options", "workers", "hub", "kind", "text"), CASES, ids=[c[4][:40] for c in CASES])
def test_the_bottleneck_is_named(options: Any, workers: Any, hub: Any, kind: str, text: str) -> None:
    found = budget.find_bottleneck(run_from_dict({**options, "workers": len(workers)}), workers, hub)
    assert found.kind == kind
    assert text in found.text
    assert 0 < found.share <= 1
    for option in {word.rstrip(".,:;)").lstrip("(") for word in found.text.split() if "--" in word}:
        assert option_exists(option), option


def option_exists(option: str) -> bool:
    """Whether `slipstream train` knows an option that a sentence recommends."""
    at: Any = run_from_dict({"algorithm": "a3c"})
    for name in option.removeprefix("--").replace("update.", "rule.").replace("-", "_").split("."):
        if not hasattr(at, name):
            return False
        at = getattr(at, name)
    return True


def test_no_budget_of_what_is_no_run(tmp_path: Path) -> None:
    with pytest.raises(ConfigError, match="no run there"):
        budget.budget(tmp_path)
    save_config(complete_run(run_from_dict({"workers": 1})), tmp_path / "config.yaml")
    with pytest.raises(ConfigError, match="train with --trace"):
        budget.budget(tmp_path)
