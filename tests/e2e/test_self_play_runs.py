"""Runs of self-play against a pool, with real processes: replayed, killed, resumed."""

from __future__ import annotations

import json
import os
import signal
from pathlib import Path
from typing import Any

import pytest
from harness import Live, command, resume, train

import slipstream as ss
from slipstream.store import checkpoint
from slipstream.training.features.self_play.pool import list_files

pytest.importorskip("pyspiel")
SMALL: dict[str, Any] = {
    "env": "openspiel:tic_tac_toe",
    "algorithm": "ppo",
    "workers": 2,
    "copies": 8,
    "self_play": "pfsp",
    "algo": {"rollout_steps": 16, "epochs": 1, "minibatches": 2},
    "net": {"hidden": (32,)},
}


def last_line(directory: Path) -> dict[str, Any]:
    found: dict[str, Any] = json.loads((directory / "metrics.jsonl").read_text().splitlines()[-1])
    return found


@pytest.mark.guarantee
@pytest.mark.trains
def test_a_run_against_a_pool_is_replayed_bit_for_bit(tmp_path: Path) -> None:
    run = train(tmp_path / "r", **SMALL, update="server", total_steps=6_000, pool={"every": 500, "share": 0.7})
    assert run.error is None
    numbers = [n for n, _ in list_files(tmp_path / "r" / "pool")]
    assert numbers[0] == 0
    assert 6_000 - 2 * 8 * 16 * 2 <= numbers[-1] <= 6_000
    assert len(numbers) >= 8  # some may have been passed by between two looks
    assert all(n % 500 == 0 for n in numbers)
    assert ss.replay(tmp_path / "r").identical
    line = last_line(tmp_path / "r")
    assert line["pool_size"] - len(numbers) in (0, 1)  # the last may have come after the last line
    assert 0 < line["pool_score_random"] < 1
    assert np_finite(line["rating"])
    assert -1 <= line["return"] <= 1
    past = list_files(tmp_path / "r" / "pool")[1][1]
    done = command("arena", tmp_path / "r", past, f"{past}:1", f"{tmp_path}/r:2", "random", "--games", 60, "--json")
    assert done.code == 0, done.err
    match = next(m for m in json.loads(done.out)["matches"] if (m["a"], m["b"]) == (f"{tmp_path}/r:2", "random"))
    assert match["score"] > 0.6  # the search takes every win and blocks every threat, whatever the weights


@pytest.mark.guarantee
@pytest.mark.slow
def test_a_run_resumed_with_another_interval_has_each_member_once(tmp_path: Path) -> None:
    """By default the interval changes with `total_steps`."""
    options = {**SMALL, "workers": 1, "self_play": "latest"}
    assert train(tmp_path / "r", **options, total_steps=700, pool={"every": 100}).error is None
    assert resume(tmp_path / "r", total_steps=1_500, pool={"every": 450}).error is None
    state = checkpoint.read_part(checkpoint.load_newest(tmp_path / "r").workers[0])[0]
    assert state["env"]["rival"]["names"] == ["random", *(str(n) for n, _ in list_files(tmp_path / "r" / "pool"))]
    assert ss.replay(tmp_path / "r").identical


def np_finite(value: float) -> bool:
    return value == value and abs(value) < 1e6


@pytest.mark.guarantee
@pytest.mark.slow
def test_killed_workers_find_the_pool_and_a_resumed_run_continues_with_it(tmp_path: Path) -> None:
    def script(live: Live) -> bool:
        live.steps_reach(3_000)
        for n in range(4):
            pid, steps = live.worker(n % 2), live.steps
            os.kill(pid, signal.SIGKILL)
            assert live.worker(n % 2, but=pid) != pid
            live.steps_reach(steps + 1_500, 20)
        return True

    options = {**SMALL, "pool": {"every": 500, "share": 0.7}, "limits": {"max_restarts": 20}}
    run = train(tmp_path / "r", script, **options, total_steps=10**9)
    assert isinstance(run.error, ss.Interrupted)
    assert run.summary["restarts"] >= 4
    room = tmp_path / "r" / "pool"
    before = {n: f.read_bytes() for n, f in list_files(room)}
    assert len(before) > 5
    # as if it had run on after its checkpoint and been killed
    late = room / f"{10**8:012d}.safetensors"
    late.write_bytes(list_files(room)[0][1].read_bytes())
    saved = checkpoint.load_newest(tmp_path / "r").state["steps"]
    again = resume(tmp_path / "r", total_steps=saved + 4_000)
    assert again.error is None
    assert not late.exists()
    after = {n: f.read_bytes() for n, f in list_files(room)}
    assert all(after[n] == data for n, data in before.items())  # nobody was written again
    assert len(after) > len(before)
    assert last_line(tmp_path / "r")["pool_size"] == 1 + len(after)
    assert not any("open episodes restart" in line for line in again.log("open episodes restart"))
    assert ss.replay(tmp_path / "r").identical


@pytest.mark.slow
def test_actors_and_a_learner_against_a_pool(tmp_path: Path) -> None:
    options = {
        **SMALL,
        "algorithm": "dqn",
        "algo": {"rollout_steps": 8},
        "self_play": "latest",
        "pool": {"every": 1_000},
        "replay": {"start": 200, "batch": 32, "samples_per_insert": 2.0, "capacity": 5_000},
    }
    run = train(tmp_path / "r", **options, total_steps=6_000)
    assert run.error is None
    assert [n for n, _ in list_files(tmp_path / "r" / "pool")][-1] >= 5_000
    assert last_line(tmp_path / "r")["rating"] is not None
