"""What runs say about themselves: traces that agree with each other, with the log and with the summary; alarms."""

from __future__ import annotations

import json
import os
import signal
from pathlib import Path
from typing import Any

import numpy as np
import pytest
from harness import Live, command, train, until
from helpers import assert_wellformed
from test_worker_faults import BAD

import slipstream as ss
from slipstream.store.counters import Counter
from slipstream.tools.timeline import write
from slipstream.watch import log
from slipstream.watch.budget import budget, read_traces

ROUNDED = 1e-6  # clocks in the log have microseconds


def assert_causal(directory: Path, kills: int) -> None:
    """All tracks and the log tell one story: nobody sees a version before it is made, and updates come one by one."""
    tracks = {(w, i): s for w, lives in read_traces(directory).items() for i, (s, _) in lives.items()}
    applied = np.sort(np.concatenate([s[s["what"] == Counter.T_APPLY] for s in tracks.values()]), order="begun")
    made = dict(zip(applied["version"].tolist(), applied["begun"].tolist(), strict=True))
    assert (applied["begun"][1:] >= applied["ended"][:-1]).all()  # the lock
    assert (np.diff(applied["version"]) >= 1).all()
    assert len(made) > 100
    assert applied["version"][-1] - len(made) <= kills  # who is killed in an update has not written its span
    lines = [line for line in log.read(directory) if "version" in line and line["worker"] is not None]
    seen = 0
    for (worker, _), spans in tracks.items():
        pulls, updates = (spans[spans["what"] == what] for what in (Counter.T_PULL, Counter.T_APPLY))
        for pull in pulls:
            assert pull["ended"] >= made.get(int(pull["version"]), 0.0)
        last = np.searchsorted(pulls["ended"], updates["begun"]) - 1  # the pull that an update is made from
        assert (last >= 0).all()
        assert (updates["version"] - 1 - pulls["version"][last] == updates["amount"]).all()
        for line in lines:  # written after the pull of the version it names, and before the next
            if line["worker"] == worker and pulls["ended"][0] <= line["clock"] <= spans["ended"][-1]:
                at = int(np.searchsorted(pulls["ended"], line["clock"] + ROUNDED)) - 1
                assert pulls["version"][at] == line["version"]
                seen += 1
    assert seen > 50


@pytest.mark.slow
def test_traces_the_log_and_the_summary_agree(tmp_path: Path) -> None:
    """Three workers, one of them killed; environments that raise make for many lines in the log."""

    def script(live: Live) -> bool:
        live.steps_reach(2000)
        pid = live.worker(1)
        os.kill(pid, signal.SIGKILL)
        assert live.worker(1, but=pid) != pid
        live.steps_reach(live.steps + 2000)
        return True

    run = train(
        tmp_path / "r",
        script,
        **{**BAD, "workers": 3},
        total_steps=10**9,
        trace=True,
        env_kwargs={"fault": "raise", "at": 19},
        limits={"max_env_failures": 10**9},
    )
    assert isinstance(run.error, ss.Interrupted)
    assert_causal(run.directory, kills=1)
    assert {w: set(lives) for w, lives in read_traces(run.directory).items()} == {0: {0}, 1: {0, 1}, 2: {0}}

    said = command("trace", run.directory, "--json").json
    assert said["source"] == "trace"
    assert [w["name"] for w in said["workers"]] == ["worker 0", "worker 1", "worker 2"]
    assert Path(said["timeline"]["file"]) == run.directory / "trace.json"
    events = json.loads((run.directory / "trace.json").read_text())["traceEvents"]
    assert_wellformed(events)
    assert {e["args"]["name"] for e in events if e["name"] == "thread_name"} == {"worker 0", "worker 1", "worker 2"}
    assert len([e for e in events if e["name"].startswith("started again")]) == 1

    for file in (run.directory / "workers").glob("*.spans"):
        file.unlink()
    again = budget(run.directory)  # of the sums that every run keeps
    assert again["source"] == "summary"
    for mine, other in zip(again["workers"], said["workers"], strict=True):
        assert mine["shares"] == pytest.approx(other["shares"], abs=0.02)


@pytest.mark.slow
def test_the_bottleneck_of_a_real_run(tmp_path: Path) -> None:
    """An environment that sleeps holds up workers that learn themselves, and the learner that waits for actors."""
    slow = tmp_path / "slow"
    slow.touch()
    settings: dict[str, Any] = {**BAD, "total_steps": 600, "env_kwargs": {"slow": str(slow), "slowness": 0.005}}
    joined = train(tmp_path / "joined", **settings)
    found = budget(joined.directory)
    assert found["bottleneck"]["kind"] == "environment"
    assert found["bottleneck"]["share"] > 0.5
    split = train(tmp_path / "split", **settings | {"algorithm": "impala"}, trace=True)
    found = budget(split.directory)
    assert [w["name"] for w in found["workers"]] == ["actor 0", "learner"]
    assert (found["bottleneck"]["who"], found["bottleneck"]["kind"]) == ("learner", "wait")
    assert "stepping environments" in found["bottleneck"]["text"]


KINDS: list[tuple[dict[str, Any], set[str], set[str]]] = [  # options, and what workers and the hub must be seen doing
    ({"update": "sync"}, {"act", "environment", "gradient", "pull", "wait"}, set()),
    ({"update": "hogwild"}, {"act", "environment", "gradient", "pull", "apply"}, set()),
    ({"update": "server"}, {"act", "environment", "gradient", "pull", "send", "wait"}, {"apply", "lock"}),
    ({"algorithm": "appo"}, {"act", "environment", "pull", "send"}, {"batch", "gradient", "apply", "pull"}),
    ({"algorithm": "dqn"}, {"act", "environment", "pull", "send"}, {"batch", "gradient", "apply", "pull"}),
]


@pytest.mark.trains
@pytest.mark.parametrize(("options", "workers", "hub"), KINDS, ids=[next(iter(k[0].values())) for k in KINDS])
def test_every_rule_and_topology_can_be_seen(tmp_path: Path, options: Any, workers: set[str], hub: set[str]) -> None:
    run = train(
        tmp_path / "r",
        workers=2,
        copies=4,
        total_steps=1500,
        trace=True,
        backend="thread",
        watch={"tensorboard": False},
        **options,
    )
    assert run.error is None
    found = budget(run.directory)
    seconds = [{kind for kind, share in w["shares"].items() if share} for w in found["workers"]]
    working = [kinds for kinds, steps in zip(seconds, run.summary["worker_steps"], strict=False) if steps]
    assert working  # a short run may be over before the other worker has started
    assert all(workers <= kinds for kinds in working), seconds
    assert hub <= set().union(*seconds[2:]), seconds
    (run.directory / "summary.json").unlink()  # of a run that goes on there is none
    made = write(run.directory)
    assert made is not None
    assert_wellformed(json.loads(Path(made["file"]).read_text())["traceEvents"])


@pytest.mark.slow
@pytest.mark.parametrize("algorithm", [pytest.param("a3c", marks=pytest.mark.slow), "dqn"])
def test_a_healthy_run_raises_no_alarm(tmp_path: Path, algorithm: str) -> None:
    """The preset, with many looks; `benchmarks/system/watching.py --health` does it for all presets, and longer."""
    lines = tmp_path / "r" / "metrics.jsonl"

    def script(live: Live) -> bool:
        return bool(until(lambda: len(lines.read_text().splitlines()) > 40, 60))

    run = train(
        tmp_path / "r",
        script,
        algorithm=algorithm,
        total_steps=10**9,
        target_return=None,
        watch={"every": 0.05, "tensorboard": False},
    )
    assert [line for line in run.log() if "alarm" in line] == []
