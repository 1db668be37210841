"""Runs that learn from replay, with real processes: killed, paused, resumed with what they remember."""

from __future__ import annotations

import gc
import os
import signal
from contextlib import suppress
from functools import partial
from pathlib import Path
from typing import Any

import pytest
from games import Race
from harness import Live, resume, train, until
from test_worker_faults import BAD

import slipstream as ss
from slipstream.errors import ConfigError
from slipstream.experience.replay_buffer import buffer_file
from slipstream.store import checkpoint
from slipstream.store.counters import Counter
from slipstream.watch.reader import read_metrics

pytestmark = pytest.mark.trains

LEARNER = 2  # its seat, after two actors
SMALL: dict[str, Any] = {
    **BAD,
    "workers": 2,
    "algorithm": "dqn",
    "algo": {"rollout_steps": 5, "n_step": 3, "target_every": 10},
    "replay": {"start": 100, "batch": 16, "samples_per_insert": 4.0, "capacity": 2_000},
}


def opened(disk: Path) -> set[str]:
    """Files in a directory that this process has open, also those without a name there."""
    names = set()
    for fd in os.listdir("/proc/self/fd"):
        with suppress(OSError):  # closed meanwhile
            names.add(os.readlink(f"/proc/self/fd/{fd}"))
    return {name for name in names if name.startswith(f"{disk}/slipstream-")}


@pytest.mark.guarantee
@pytest.mark.parametrize("learners", [pytest.param(1, marks=pytest.mark.slow), 2])
def test_killed_actors_and_learners_are_replaced_and_every_step_counts_once(learners: int, tmp_path: Path) -> None:
    """With replay on a disk, in a file that has no name there: nothing can be left behind."""
    slow, disk = tmp_path / "slow", tmp_path / "disk"
    slow.touch(), disk.mkdir()

    def script(live: Live) -> bool:
        live.steps_reach(200)
        assert len(opened(disk)) == 1
        assert not list(disk.iterdir())
        for n in range(4 + 2 * learners):
            seat = n % (2 + learners)
            pid, steps = live.worker(seat), live.steps
            os.kill(pid, signal.SIGKILL)
            assert live.worker(seat, but=pid) != pid
            live.steps_reach(steps + 50, 20)
        return True

    options = {**SMALL, "replay": {**SMALL["replay"], "place": str(disk), "learners": learners}}
    run = train(
        tmp_path / "r",
        script,
        **options,
        total_steps=10**9,
        env_kwargs={"slow": str(slow)},
        limits={"max_restarts": 20},
    )
    assert isinstance(run.error, ss.Interrupted)
    assert run.summary["restarts"] >= 6
    sent = sum(run.summary["worker_steps"])
    assert run.state["steps"] == run.summary["steps"]
    # an actor killed between booking a rollout and inserting it has inserted one less, and the other way round
    assert abs(run.summary["steps"] - sent) <= 5 * 2 * run.summary["restarts"]


@pytest.mark.guarantee
@pytest.mark.parametrize("kind", [pytest.param("uniform", marks=pytest.mark.slow), "prioritized"])
def test_a_budget_is_kept_and_a_resumed_run_keeps_its_replay_buffer(kind: str, tmp_path: Path) -> None:
    options = {**SMALL, "replay": {**SMALL["replay"], "kind": kind}}
    first = train(tmp_path / "r", **options, total_steps=1_000)
    assert first.error is None
    assert 1_000 <= first.summary["steps"] <= 1_000 + 6 * 2 * 5 * 2
    wanted = (first.summary["steps"] - 100) * 4.0 / 16
    assert first.summary["updates"] == pytest.approx(wanted, abs=2 * 5 * 4 * 4 * 4 / 16 + 8)
    assert first.summary["replay_size"] > 900
    saved = checkpoint.load_newest(tmp_path / "r")
    _, arrays = checkpoint.read_part(saved.workers[LEARNER])
    kept = int(arrays["memory.heads"].sum())
    second = resume(tmp_path / "r", total_steps=2_000, replay={"place": str(tmp_path)})  # now on a disk
    assert second.error is None
    assert second.summary["steps"] >= 2_000
    assert not second.log("replay buffer starts empty")
    gc.collect()  # what was mapped goes with the last view of it
    assert not opened(tmp_path)
    _, arrays = checkpoint.read_part(checkpoint.load_newest(tmp_path / "r").workers[LEARNER])
    assert int(arrays["memory.heads"].sum()) > kept + 400  # rows of two columns
    third = resume(tmp_path / "r", total_steps=3_000, replay={"batch": 8})
    assert "replay.batch: 8 differs from the run's 16" in str(third.error)


@pytest.mark.guarantee
@pytest.mark.slow
def test_a_run_resumed_with_other_workers_keeps_its_replay_buffer(tmp_path: Path) -> None:
    """And the learner what it goes on from, though its place is another one; all of it can be executed again."""
    first = train(tmp_path / "r", **SMALL, total_steps=1_000)
    assert first.error is None
    for workers, steps in ((3, 1_500), (1, 2_000)):
        run = resume(tmp_path / "r", total_steps=steps, workers=workers, replay={"capacity": 2_000 + steps})
        assert run.error is None
        assert not run.log("replay buffer starts empty")
        assert run.summary["replay_size"] > 0.8 * steps
    assert ss.replay(tmp_path / "r").identical


@pytest.mark.slow
def test_several_learners_share_the_updates(tmp_path: Path) -> None:
    """Each makes some; steps and statistics of observations count once; the number may change on the way.

    All of it can be executed again, though each had looked at other rollouts when it drew.
    """

    def script(live: Live) -> bool:
        until(lambda: min(live.counter(LEARNER + i, Counter.UPDATES) for i in range(2)) > 20, 60, what="updates")
        live.steps_reach(600)
        return True

    options = {**SMALL, "replay": {**SMALL["replay"], "learners": 2}, "normalize_observations": True}
    run = train(tmp_path / "r", script, **options, total_steps=10**9)
    assert isinstance(run.error, ss.Interrupted)
    loaded = checkpoint.load_newest(tmp_path / "r")
    steps = run.summary["steps"]
    assert steps == sum(run.summary["worker_steps"])
    # one a row, also one of which nothing is learned
    assert steps <= loaded.arrays["moments"][0] <= 1.5 * steps
    assert run.summary["updates"] == pytest.approx((steps - 100) * 4.0 / 16, rel=0.3)
    assert loaded.workers[LEARNER].stat().st_size > 5 * loaded.workers[LEARNER + 1].stat().st_size
    assert ss.replay(tmp_path / "r").identical
    again = resume(tmp_path / "r", total_steps=steps + 500, replay={"learners": 3})
    assert again.error is None
    assert not again.log("replay buffer starts empty")
    assert again.summary["steps"] >= steps + 500
    assert ss.replay(tmp_path / "r").identical
    with pytest.raises(ConfigError, match="only the first learner"):
        ss.replay(tmp_path / "r", begin=checkpoint.load_newest(tmp_path / "r").path)


@pytest.mark.slow
def test_a_replay_buffer_that_is_never_saved_starts_empty_with_a_warning(tmp_path: Path) -> None:
    options = {**SMALL, "replay": {**SMALL["replay"], "save_mib": 0}}
    train(tmp_path / "r", **options, total_steps=500)
    run = resume(tmp_path / "r", total_steps=1_500)
    assert run.error is None
    assert run.log("replay buffer starts empty")


@pytest.mark.smoke
def test_threads_do_the_same(tmp_path: Path) -> None:
    run = train(tmp_path / "r", **{**SMALL, "backend": "thread"}, total_steps=1_000)
    assert run.error is None
    assert run.summary["samples_per_insert"] == pytest.approx(4.0, rel=0.4)


@pytest.mark.slow
def test_a_run_that_learns_quantiles(tmp_path: Path) -> None:
    """It acts, is evaluated and goes on; with as many as it began with."""
    algo = {**SMALL["algo"], "quantiles": 4, "dueling": True}
    run = train(tmp_path / "r", **{**SMALL, "algo": algo, "backend": "thread"}, total_steps=1_000)
    assert run.error is None
    assert run.summary["updates"] > 100
    assert ss.evaluate(run.directory, episodes=2).episodes == 2
    other = resume(run.directory, total_steps=2_000, algo={"quantiles": 8})
    assert "algo.quantiles: the run's state belongs to 4" in str(other.error)
    assert resume(run.directory, total_steps=1_500).error is None


def test_a_large_replay_buffer_survives_resumptions_and_is_replayed(tmp_path: Path) -> None:
    """The priorities alone exceed the limit here."""
    replay = SMALL["replay"] | {"capacity": 200_000, "kind": "prioritized", "save_mib": 1}
    train(tmp_path / "r", **SMALL | {"backend": "thread", "replay": replay}, total_steps=400)
    first = checkpoint.load_newest(tmp_path / "r").path / buffer_file.FILE
    before = buffer_file.map_buffer_file(first)
    assert before["heads"].sum() * SMALL["copies"] >= 400
    again = resume(tmp_path / "r", total_steps=700)
    assert again.error is None
    after = buffer_file.map_buffer_file(checkpoint.load_newest(tmp_path / "r").path / buffer_file.FILE)
    assert after["heads"].sum() * SMALL["copies"] >= 700
    for actor, head in enumerate(before["heads"]):
        assert after["obs"][actor, :head].tobytes() == before["obs"][actor, :head].tobytes()
    assert ss.replay(tmp_path / "r").identical
    first.unlink()
    with pytest.raises(ConfigError, match="removed to free the disk"):
        ss.replay(tmp_path / "r")


def test_the_capacity_of_a_game_in_turns_counts_its_moves(tmp_path: Path) -> None:
    options = {"workers": 1, "copies": 2, "backend": "thread", "verdict": False, "show": "none"}
    replay = {"capacity": 1_000, "start": 900, "samples_per_insert": 1.0}
    run = ss.train(partial(Race, 3), algorithm="dqn", replay=replay, total_steps=1_500, run=tmp_path / "r", **options)
    sizes = [line.get("replay_size", 0) for line in read_metrics(run.directory)]
    assert 700 < max(sizes) <= 1_000  # every fifth row resets a game
