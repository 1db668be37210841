"""Actors and a learner with real processes: killed, stopped, paused, resumed; NaN; what is lost is counted."""

from __future__ import annotations

import os
import signal
import time
from pathlib import Path
from typing import Any

import numpy as np
import pytest
from harness import Live, Outcome, assert_nothing_left, command, finish, resume, slack, start, train, until
from test_worker_faults import BAD

import slipstream as ss
from slipstream.store.counters import Counter
from slipstream.store.layout import Word

pytestmark = pytest.mark.trains

LEARNER = 2  # its seat, after two actors
ROLLOUT = 5 * 2  # rows
SPLIT: dict[str, Any] = {**BAD, "workers": 2, "algorithm": "impala"}


def assert_every_rollout_counts_once(outcome: Outcome, kills: int) -> None:
    """What actors have sent is in the weights, once, or was counted as dropped."""
    s = outcome.summary
    assert outcome.state["steps"] == s["steps"]
    sent = sum(s["worker_steps"])  # an actor killed between booking a rollout and showing it has sent one less
    assert s["steps"] <= sent <= s["steps"] + (s["rollouts_dropped"] + kills) * ROLLOUT
    assert s["policy_lag_max"] <= 64


@pytest.mark.guarantee
@pytest.mark.quiet
def test_killed_and_stopped_actors_and_learners_are_replaced_and_nothing_is_lost(tmp_path: Path) -> None:
    times: list[float] = []
    slow = tmp_path / "slow"
    slow.touch()

    def script(live: Live) -> bool:
        live.steps_reach(200)
        for n in range(9):
            seat = n % 3
            pid = live.worker(seat)
            time.sleep(0.05 * np.random.default_rng(n).random())
            begun, steps = time.monotonic(), live.steps
            os.kill(pid, signal.SIGKILL)
            assert live.worker(seat, but=pid) != pid
            live.steps_reach(steps + 50, 20)
            times.append(time.monotonic() - begun)
        pid = live.worker(LEARNER)
        os.kill(pid, signal.SIGSTOP)
        time.sleep(0.2)
        live.steps_reach(live.steps + 100, 20)
        return True

    run = train(
        tmp_path / "r",
        script,
        **SPLIT,
        total_steps=10**9,
        env_kwargs={"slow": str(slow)},
        limits={"lock_seconds": 1.0, "hang_seconds": 2.0, "max_restarts": 20},
    )
    assert isinstance(run.error, ss.Interrupted)
    assert max(times) < 5.0 * slack()
    assert run.summary["restarts"] >= 10
    assert_every_rollout_counts_once(run, run.summary["restarts"])
    assert run.log("the learner")


@pytest.mark.guarantee
@pytest.mark.slow
def test_a_learner_that_always_dies_ends_the_run_and_keeps_it(tmp_path: Path) -> None:
    def script(live: Live) -> None:
        live.steps_reach(200)
        pid = None
        for _ in range(3):
            pid = live.worker(LEARNER, but=pid)
            os.kill(pid, signal.SIGKILL)

    run = train(tmp_path / "r", script, **SPLIT, total_steps=10**9, limits={"max_restarts": 2})
    assert isinstance(run.error, ss.RunFailed)
    assert "the learner ended 3 times" in str(run.error)
    assert run.state["steps"] >= 200
    assert ss.load(run.directory) is not None


@pytest.mark.guarantee
@pytest.mark.parametrize("algorithm", ["impala", pytest.param("appo", marks=pytest.mark.slow)])
@pytest.mark.smoke
def test_a_budget_is_kept_and_a_resumed_run_continues(algorithm: str, tmp_path: Path) -> None:
    settings: dict[str, Any] = {"algorithm": algorithm, "workers": 2, "copies": 4, "normalize_observations": True}
    first = train(tmp_path / "r", total_steps=3_000, **settings)
    assert first.error is None
    assert 3_000 <= first.summary["steps"] < 3_000 + 32 * 4
    version = first.state["version"]
    more = resume(tmp_path / "r", total_steps=5_000, split={"batch": 2, "queue": 2})
    assert more.error is None
    assert 5_000 <= more.state["steps"] < 5_000 + 2 * 32 * 4
    assert more.state["version"] > version
    assert ss.evaluate(more.directory, episodes=2).episodes == 2


@pytest.mark.slow
def test_checkpoints_in_the_middle_leave_nothing_in_flight(tmp_path: Path) -> None:
    """Actors pause, the learner learns from what they have sent, and then pauses too."""

    def script(live: Live) -> bool:
        live.steps_reach(2_000)
        until(lambda: len(list((tmp_path / "r" / "checkpoints").glob("[0-9]*"))) >= 3, 30)
        until(lambda: live.store.control[Word.RESUME] == live.store.control[Word.PAUSE], 10)  # nobody pauses
        steps = live.steps
        live.steps_reach(steps + 500)
        return True

    run = train(
        tmp_path / "r",
        script,
        **{**SPLIT, "split": {"batch": 2, "queue": 3}},
        total_steps=10**9,
        watch={"checkpoint_every": 0.3},
    )
    assert isinstance(run.error, ss.Interrupted)
    assert run.summary["rollouts_dropped"] == 0  # at the end neither
    assert sum(run.summary["worker_steps"]) == run.summary["steps"]
    assert run.summary["restarts"] == 0
    again = resume(run.directory, total_steps=run.state["steps"] + 1_000)
    assert again.error is None
    assert not again.log("open episodes restart")  # open episodes go on


@pytest.mark.guarantee
@pytest.mark.slow
@pytest.mark.quiet
def test_ctrl_c_and_resume_from_the_command_line(tmp_path: Path) -> None:
    process = start(
        "train",
        "CartPole-v1",
        "--algo",
        "appo",
        "--workers",
        2,
        "--total-steps",
        10**9,
        "--run",
        tmp_path / "r",
        "--target-return",
        1e9,
    )
    live = Live(process.pid, tmp_path / "r")
    live.steps_reach(2_000)
    begun = time.monotonic()
    os.killpg(process.pid, signal.SIGINT)
    done = finish(process)
    assert done.code == 130, done.err
    assert time.monotonic() - begun < 10
    assert "resume" in done.err
    assert_nothing_left(process.pid, 2.0)
    steps = Outcome(tmp_path / "r").state["steps"]
    more = command("resume", tmp_path / "r", "--total-steps", steps + 2_000)
    assert more.code == 0, more.err
    assert f"resuming at step {steps:,}" in more.out
    assert "policy lag" in more.out
    again = command("replay", tmp_path / "r")
    assert again.code == 0, again.err
    assert again.out.startswith("identical: ")


@pytest.mark.parametrize("fault", ["nan reward", pytest.param("nan observation", marks=pytest.mark.slow)])
def test_experience_that_is_not_finite_is_dropped_kept_and_counted(fault: str, tmp_path: Path) -> None:
    marker = tmp_path / "marker"
    run = train(
        tmp_path / "r", **SPLIT, env_kwargs={"fault": fault, "marker": str(marker)}, total_steps=3_000, options=ss.Run()
    )
    assert run.error is None
    assert run.summary["nonfinite_gradients"] == 1
    assert list((run.directory / "bad").glob("worker*.npz"))
    assert run.state["steps"] >= 3_000
    weights = ss.load(run.directory)
    assert weights is not None
    always = train(
        tmp_path / "always",
        None,
        **{**SPLIT, "limits": {"max_nonfinite": 3}},
        env_kwargs={"fault": fault, "at": 1},
        total_steps=3_000,
    )
    assert isinstance(always.error, ss.RunFailed)
    assert "not finite" in str(always.error)


@pytest.mark.slow
def test_slow_actors_are_waited_for(tmp_path: Path) -> None:
    """One actor a hundred times slower than the other: the bound on lag holds, at the price of waiting."""

    def script(live: Live) -> bool:
        live.steps_reach(500)
        pid = live.worker(0)
        for _ in range(20):
            os.kill(pid, signal.SIGSTOP)
            time.sleep(0.1)
            os.kill(pid, signal.SIGCONT)
            time.sleep(0.01)
        assert live.counter(LEARNER, Counter.LAG_MAX) <= 6
        assert live.counter(0, Counter.STEPS) > 0
        return True

    run = train(tmp_path / "r", script, **{**SPLIT, "split": {"max_lag": 6, "queue": 1}}, total_steps=10**9)
    assert isinstance(run.error, ss.Interrupted)
    assert 0 < run.summary["policy_lag_max"] <= 6
    assert run.summary["phases"]["learner_idle"] > 0


def test_threads_do_the_same(tmp_path: Path) -> None:
    run = train(tmp_path / "r", **{**SPLIT, "backend": "thread"}, total_steps=3_000)
    assert run.error is None
    assert run.summary["steps"] >= 3_000
    assert_every_rollout_counts_once(run, 0)


@pytest.mark.slow
def test_pixels_with_two_threads(tmp_path: Path) -> None:
    pytest.importorskip("ale_py")
    run = train(
        tmp_path / "r",
        env="ALE/Pong-v5",
        algorithm="impala",
        workers=1,
        copies=4,
        total_steps=600,
        algo={"rollout_steps": 10},
        net={"torso": "a3c"},
        split={"threads": 2, "batch": 2, "queue": 2},
    )
    assert run.error is None
    assert 600 <= run.summary["steps"] <= 700


@pytest.mark.guarantee
@pytest.mark.parametrize(
    "settings", [pytest.param(SPLIT, marks=pytest.mark.slow), {**BAD, "workers": 2, "update": "server"}]
)
def test_a_hub_killed_in_a_checkpoint_is_replaced_there(settings: dict[str, Any], tmp_path: Path) -> None:
    """Who waits for it cannot come to the checkpoint: that took 30 s each time."""

    def script(live: Live) -> bool:
        live.steps_reach(200)
        control = live.store.control
        for _ in range(4):
            pid = live.worker(LEARNER)
            until(lambda: control[Word.PAUSE] > control[Word.RESUME], 30, every=1e-4)
            os.kill(pid, signal.SIGKILL)
            live.steps_reach(live.steps + 50, 15)
        return True

    run = train(
        tmp_path / "r",
        script,
        **settings,
        total_steps=10**9,
        watch={"checkpoint_every": 0.1},
        limits={"max_restarts": 20},
    )
    assert isinstance(run.error, ss.Interrupted), run.error
    assert not run.log("did not come to the checkpoint")
