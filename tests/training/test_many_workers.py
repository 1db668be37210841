"""What keeps the start of many workers from holding up a run."""

from __future__ import annotations

import sys
import time
from contextlib import closing
from pathlib import Path
from typing import Any
from unittest.mock import Mock

import gymnasium as gym
import pytest

import slipstream as ss
from slipstream.config.facts import Facts
from slipstream.examination.planning import make_plan, make_request
from slipstream.planning.resolver import resolve_again
from slipstream.processes.launcher import Launcher
from slipstream.processes.process_pool import ProcessPool
from slipstream.processes.waiting import wait_for
from slipstream.store.checkpoint import load_newest
from slipstream.system.processes import CAN_FORK
from slipstream.system.wakeup import choose_sleep_seconds
from slipstream.training.race.state import resolve_trial
from slipstream.training.session.checkpoint_pauses import Checkpointing


def test_a_long_pause_takes_few_polls_and_a_short_one_ends_soon() -> None:
    waited = 0.0
    for _ in range(100):
        waited += choose_sleep_seconds(waited)
    assert waited > 1
    assert choose_sleep_seconds(0.005) < 0.001


@pytest.mark.heavy
@pytest.mark.skipif(not CAN_FORK, reason="needs the launcher")
def test_a_job_finds_torch_imported_after_a_preload(tmp_path: Path) -> None:
    with closing(ProcessPool(tmp_path, Launcher())) as pool:
        pool.preload_torch()
        pool.start(0, lambda: (tmp_path / "found").write_text(str("torch" in sys.modules)))
        wait_for(pool, 100, lambda: None)
    assert (tmp_path / "found").read_text() == "True"


@pytest.mark.parametrize("seconds", [60, 100])
def test_a_trial_with_fewer_steps_has_the_algorithm_that_names_it(seconds: int) -> None:
    facts = Facts("gaussian", bounded=True, features=3, dimensions=1, expensive=True, waits=True, step_seconds=0.05)
    request, objects = make_request(lambda: gym.make("Pendulum-v1"), None, {"time_budget": seconds, "workers": 64})
    plan = make_plan(request, objects, examine=lambda *_: facts)
    options = {"total_steps": 48_000}
    assert resolve_again(plan, options).run.algorithm != plan.run.algorithm == "ppo"
    assert resolve_trial(Mock(plan=plan, objects=objects), options, plan.machine.cores).run.algorithm == "ppo"


@pytest.mark.slow
def test_no_checkpoint_pauses_the_others_while_a_worker_starts(tmp_path: Path) -> None:
    def make(env_index: int = 0) -> gym.Env:
        while env_index == 2 and not (tmp_path / "go").exists():
            time.sleep(0.05)
        return gym.make("CartPole-v1")

    def release(progress: Any) -> None:
        if progress.context.seconds > 2:
            (tmp_path / "go").touch()
            progress.stop()

    options = {"workers": 3, "copies": 1, "watch": {"checkpoint_every": 0.2}, "verdict": False, "preset": False}
    run = ss.train(make, algorithm="a3c", run=tmp_path / "run", on_update=release, show="none", **options)
    assert "did not come to the checkpoint" not in (run.directory / "log.jsonl").read_text()


@pytest.mark.trains
def test_a_checkpoint_just_before_the_last_leaves_it_the_replay_buffer(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    halt = Checkpointing.halt

    def save_and_halt(self: Checkpointing) -> None:
        self._wait(30, lambda index: True)
        self.pause_and_save()
        halt(self)

    monkeypatch.setattr(Checkpointing, "halt", save_and_halt)
    ss.train("CartPole-v1", algorithm="dqn", workers=1, total_steps=1_200, run=tmp_path, verdict=False, show="none")
    assert set(load_newest(tmp_path).workers) == {0, 1}
