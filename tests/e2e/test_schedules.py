"""The default command: actors and a learner in rounds, or independent where the environment waits."""

from __future__ import annotations

import os
import signal
import time
from pathlib import Path
from typing import Any

import numpy as np
import pytest
from harness import Live, resume, train
from kernels import needs_kernels
from simulators import Disagreeing, Drift

import slipstream as ss
from slipstream.config.files import load_config
from slipstream.experience import schedules
from slipstream.store import checkpoint, recording

pytestmark = needs_kernels
SHORT: dict[str, Any] = {"show": "none", "env_kwargs": {"length": 25}}


def weights(run: Path) -> bytes:
    return checkpoint.load_newest(run).arrays["weights"].tobytes()


@pytest.mark.slow
def test_rounds_give_the_same_run_whatever_the_timing_and_the_checkpoints(tmp_path: Path) -> None:
    options = SHORT | {"workers": 3, "total_steps": 5000, "waits": False}
    first = ss.train(Drift, run=tmp_path / "a", **options)
    assert load_config(tmp_path / "a" / "config.yaml").split.schedule == "rounds"
    options["env_kwargs"] = {"length": 25, "first_waits": 0.001}
    second = ss.train(Drift, run=tmp_path / "b", watch={"checkpoint_every": 0.1, "keep_checkpoints": 99}, **options)
    assert (weights(tmp_path / "a"), first.episodes) == (weights(tmp_path / "b"), second.episodes)
    assert first.summary["policy_lag_max"] == 2 * 40  # learning overlaps two rounds of collection
    kept = checkpoint.list_checkpoints(tmp_path / "b")
    again = ss.replay(tmp_path / "b", begin=kept[0])
    assert (again.begun, again.checkpoints > 1) == (0, True)


@pytest.mark.guarantee
@pytest.mark.trains
@pytest.mark.exhaustive(keep=1)
@pytest.mark.parametrize("waits", [False, True], ids=["rounds", "independent"])
def test_killed_actors_and_learners_are_replaced_and_the_run_is_resumed_and_replayed(
    waits: bool, tmp_path: Path
) -> None:
    def script(live: Live) -> bool:
        for seat in (0, 2, 1, 2):
            live.steps_reach(live.steps + 300)
            os.kill(pid := live.worker(seat), signal.SIGKILL)
            live.worker(seat, but=pid)
        live.steps_reach(live.steps + 300)
        return True

    run = train(tmp_path / "r", script, env=Drift, workers=2, waits=waits, total_steps=60_000, **SHORT)
    assert run.summary["restarts"] == 4
    for settings in ({"workers": 3}, {"update": "sync"}):
        assert resume(tmp_path / "r", total_steps=run.state["steps"] + 500, **settings).error is None
    assert ss.replay(tmp_path / "r").compared_with_checkpoint


@pytest.mark.slow
def test_waiting_is_measured_and_a_busy_machine_is_not_taken_for_it() -> None:
    class Busy(Drift):
        def step(self, action: Any) -> Any:
            end = time.process_time() + 0.001
            while time.process_time() < end:
                os.sched_yield()  # it loses the CPU without waiting for anything
            return super().step(action)

    waiting = ss.check_env(Drift, env_kwargs={"wait": 0.002, "length": 3}, total_steps=2000).config
    assert (waiting["waits"], waiting["copies"], waiting["split"]["schedule"]) == (True, 1, "independent")
    assert ss.check_env(Busy, env_kwargs={"length": 3}, total_steps=2000).config["waits"] is False


@pytest.mark.slow
def test_neither_learning_nor_a_checkpoint_nor_the_end_waits_for_a_slow_simulator(tmp_path: Path) -> None:
    arguments = {"wait": 0.002, "first_waits": 1.0}  # a rollout of the first takes at least 15 s
    watch = {"checkpoint_every": 0.2, "keep_checkpoints": 99}
    done = ss.train(
        Drift,
        run=tmp_path / "r",
        algorithm="ppo",
        workers=4,
        waits=True,
        total_steps=1500,
        env_kwargs=arguments,
        watch=watch,
        show="none",
    )
    entries = recording.read(tmp_path / "r" / "schedule.bin")
    assert set(entries["worker"][entries["kind"] == recording.Kind.TAKEN].tolist()) == {1, 2, 3}
    assert done.steps >= 1500
    assert len(checkpoint.list_checkpoints(tmp_path / "r")) > 1
    assert "did not" not in (tmp_path / "r" / "log.jsonl").read_text()


@pytest.mark.slow
@pytest.mark.trains
@pytest.mark.quiet
def test_fast_simulators_are_not_overweighted(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    def chance_of_the_better_action(name: str) -> float:
        options = {"workers": 8, "total_steps": 6000, "backend": "thread", "algo.gamma": 0.0, "algorithm": "ppo"}
        policy = ss.load(ss.train(Disagreeing, run=tmp_path / name, show="none", **options))
        policy.reset()
        return float(np.mean([policy.act(np.zeros(1, np.float32), deterministic=False) for _ in range(200)]))

    assert chance_of_the_better_action("weighted") > 0.7
    monkeypatch.setitem(schedules.SCHEDULES, "independent", Unweighted)
    assert chance_of_the_better_action("unweighted") < 0.3


class Unweighted(schedules.Independent):
    take = schedules.RolloutQueue.take
