"""A time budget: its trials, its deadline, and what it leaves after a kill."""

from __future__ import annotations

import json
import os
import shlex
import signal
import time
from pathlib import Path

import pytest
from harness import finish, start, until
from plants import Logged, Match, name_sign
from step_clock import TrainingClock

import slipstream as ss
from slipstream.cli import main as cli
from slipstream.config.files import load_config
from slipstream.config.run import Run
from slipstream.config.user_code.user_objects import UserObjects
from slipstream.evaluation.finished import costs
from slipstream.evaluation.play import scheduler
from slipstream.examination import probe
from slipstream.planning.allotment import LATE_TEST_SECONDS, Limit, allot
from slipstream.planning.costs import Costs, Phase
from slipstream.planning.time_limits import parse_duration
from slipstream.training.race import budget, keeper
from slipstream.training.race.delivery import deliver
from slipstream.training.race.event_log import repeat_decisions
from slipstream.training.race.scheduling import timetable
from slipstream.training.race.trainer import Trainer
from slipstream.training.trials.runner import TrialRunner

MIN_TOLERANCE_SECONDS = 5


@pytest.mark.parametrize(("text", "seconds"), [(90, 90), ("90", 90), ("10m", 600), ("1h 30min", 5400), ("1.5 H", 5400)])
def test_durations(text: str, seconds: float) -> None:
    assert parse_duration(text) == seconds


@pytest.mark.parametrize("text", ["ten", "-5", "10ms", "nan", "1h30", ""])
def test_other_texts_are_no_durations(text: str) -> None:
    with pytest.raises(ss.ConfigError, match=r"time_budget: .* 10m"):
        parse_duration(text)


@pytest.mark.guarantee
@pytest.mark.slow
def test_a_budget_that_is_killed_in_its_third_trial_is_resumed(tmp_path: Path) -> None:
    run = tmp_path / "run"
    fixed = ["--total-steps", 5_000, "--algo", "ppo", "--net.core", "none", "--explore", "none", "--workers", 1]
    process = start("train", "plants:Match", "--time-budget", "5m", *fixed, "--run", run)
    until(lambda: (run / "attempts/3/config.yaml").exists() and (run / "choice.json").exists(), 100)
    os.killpg(process.pid, signal.SIGKILL)
    finish(process)
    assert ss.evaluate(run, 32).mean > 8
    summary = ss.resume(run, show="none").summary
    trials, best = summary["attempts"], run / "attempts" / str(summary["best_attempt"])
    names = [trial["name"] for trial in trials]
    assert sorted(names) == ["PPO", "PPO, shared seeds", "PPO, γ 0.9", "PPO, γ 0.999"]
    assert all(trial["steps"] >= 5_000 for trial in trials)
    winner = trials[summary["best_attempt"] - 1]
    assert all(winner["score"] >= trial["score"] - trial["margin"] for trial in trials)
    assert ss.evaluate(run, 16).returns == ss.evaluate(best, 16).returns
    assert cli.run([*shlex.split(summary["command"])[1:], "--run", str(tmp_path / "again")]) == 0
    again, original = (load_config(place / "config.yaml") for place in (tmp_path / "again", best))
    assert again.with_measured(keep_workers=original.measured.keep_workers) == original  # an import's time decides it
    for command in (["replay"], ["report"], ["export", "--format", "numpy"], ["resume", "--total-steps", "6000"]):
        assert cli.run([*command, str(run)]) == 0


@pytest.mark.guarantee
@pytest.mark.slow
def test_ctrl_c_in_the_first_trial_leaves_its_policy(tmp_path: Path) -> None:
    run, options = tmp_path / "run", ["--total-steps", 10**9, "--env-kwargs", "{wait: 0.0001}", "--exclusive"]
    process = start("train", "plants:Match", "--time-budget", "5m", *options, "--run", run)
    until(lambda: any(file.stat().st_size for file in run.glob("attempts/1/metrics.jsonl")), 100)
    process.send_signal(signal.SIGINT)
    assert "has the best policy so far" in finish(process).err
    assert process.returncode == 130
    policy = ss.load(run)
    policy.reset()
    assert policy.act([0.5, 0.5]) in (0, 1)
    assert not json.loads((run / "budget.json").read_text())["finished"]


@pytest.fixture
def started_launcher(tmp_path: Path) -> None:
    """The first run of a process waits for the imports of the standby process, which would take most of a budget."""
    ss.train(Match, total_steps=1, verdict=False, run=tmp_path / "first", show="none")


@pytest.mark.slow
@pytest.mark.trains
@pytest.mark.quiet
@pytest.mark.usefixtures("started_launcher", "step_clock")
def test_the_best_trial_is_continued_for_the_rest_of_the_time(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(timetable, "MIN_SLICE_SECONDS", 1.0)
    monkeypatch.setattr(budget, "list_candidates", lambda *_: {"frozen": {"algo.learning_rate": 1e-12}, "default": {}})
    result = ss.train(Match, time_budget=20, callbacks=TrainingClock(5e-5), run=tmp_path / "run", show="none")
    assert 13 < sum(result.summary["time"]["taken"].values()) < 20 + MIN_TOLERANCE_SECONDS
    # The first trial depends on the measured cost of a step.
    default, frozen = sorted(result.summary["attempts"][:2], key=lambda trial: trial["name"])
    assert (frozen["name"], default["name"], default["last"]) == ("PPO, frozen", "PPO", True)
    assert result.summary["best_attempt"] == default["number"]
    segments = json.loads((tmp_path / f"run/attempts/{default['number']}/parts.json").read_text())
    assert len(segments) >= len(default["history"]) > 1
    decisions = list(repeat_decisions(result.directory))
    assert {logged["kind"] for logged, _ in decisions if logged} == {"Train", "Validate", "Deliver", "Finish"}
    assert all(logged == repeated for logged, repeated in decisions)
    assert result.verdict.mean > 8


@pytest.mark.slow
@pytest.mark.trains
@pytest.mark.quiet
@pytest.mark.usefixtures("started_launcher")
@pytest.mark.parametrize("limit", [{"time_budget": "8s"}, {"limits": {"max_seconds": 8}}])
def test_a_slow_simulator_keeps_its_steps_and_its_deadline(
    tmp_path: Path, limit: dict, monkeypatch: pytest.MonkeyPatch
) -> None:
    examined: list[int] = []
    measure_facts = probe.measure_facts

    def count_steps() -> int:
        return sum(file.stat().st_size for file in tmp_path.glob("steps-*"))

    def examine(*arguments: object) -> object:
        facts = measure_facts(*arguments)
        examined.append(count_steps())
        return facts

    monkeypatch.setattr(probe, "measure_facts", examine)
    # The deadline is to end the run. One that completes its schedule first has no use for the unfinished rollouts.
    monkeypatch.setattr("slipstream.training.race.scheduling.timetable.SAFETY", 10.0)
    options = {"env_kwargs": {"folder": str(tmp_path), "wait": 0.05}, "algorithm": "ppo", "verdict": False, **limit}
    begun, result = time.monotonic(), ss.train(Logged, run=tmp_path / "run", show="none", **options)
    assert time.monotonic() - begun < 8 + MIN_TOLERANCE_SECONDS
    assert len(result.summary.get("attempts", ())) <= 1
    assert result.updates > 0
    assert len(list(tmp_path.glob("steps-*"))) == 8
    assert len(examined) == 1
    assert result.steps < result.summary["steps_asked"]
    assert result.steps == count_steps() - examined[0]  # the actors are asynchronous, so their shares differ


@pytest.mark.slow
def test_all_trials_start_from_one_clone(tmp_path: Path) -> None:
    options = {"total_steps": 600, "algo": {"gamma": 0.9}, "run": tmp_path / "run", "show": "none"}
    result = ss.train(Match, init=name_sign, time_budget="3m", **options)
    clones = [file.read_bytes() for file in tmp_path.glob("run/attempts/*/init.safetensors")]
    assert len(clones) > len(set(clones)) == 1
    assert [other.name for other in result.verdict.comparisons] == ["the controller name_sign"]
    assert result.verdict.mean > 9


def write_trial(place: Path, steps: int) -> Path:
    (place / "checkpoints" / str(steps)).mkdir(parents=True)
    for name in ("config.yaml", "metrics.jsonl", f"checkpoints/{steps}/state.json"):
        (place / name).write_text(str(steps))
    return place


@pytest.mark.parametrize(("kept_open", "delivered"), [("metrics.jsonl", "2"), ("checkpoints", "1")])
def test_an_open_file_leaves_one_whole_trial(
    kept_open: str, delivered: str, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    def replace_as_windows(source: Path, target: Path, real=os.replace) -> None:
        if run / kept_open in (source, target):
            raise PermissionError(13, "Access is denied")
        real(source, target)

    (run := tmp_path / "run").mkdir()
    assert deliver(write_trial(tmp_path / "first", 1), run) == []
    monkeypatch.setattr(os, "replace", replace_as_windows)
    assert deliver(write_trial(tmp_path / "second", 2), run) == ([] if delivered == "2" else [kept_open])
    assert {file.read_text() for file in run.rglob("*.*")} == {delivered}


@pytest.mark.trains
def test_a_budget_whose_policy_cannot_be_delivered_returns_its_trial(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(keeper, "deliver", lambda *_: ["checkpoints"])
    result = ss.train(Match, time_budget=60, total_steps=500, verdict=False, run=tmp_path, show="none")
    assert result.directory == tmp_path / "attempts" / "1"
    assert ss.load(result).steps == result.steps
    monkeypatch.undo()
    assert ss.load(ss.resume(tmp_path, show="none").directory).steps == result.steps
    assert (tmp_path / "checkpoints").exists()


@pytest.mark.slow
@pytest.mark.trains
@pytest.mark.quiet
def test_a_budget_that_is_late_still_has_a_verdict(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    def start_slowly(*arguments: object, run_jobs=scheduler.run_jobs) -> object:
        time.sleep(1.5 * LATE_TEST_SECONDS)
        return run_jobs(*arguments)

    def train_for_too_long(self: budget.TimeBudget, make_trials=budget.TimeBudget._make_trials) -> None:
        make_trials(self)
        self.state.timeline.begun -= 100

    monkeypatch.setattr(budget.TimeBudget, "_make_trials", train_for_too_long)
    monkeypatch.setattr(scheduler, "run_jobs", start_slowly)
    monkeypatch.setattr(budget, "list_candidates", lambda *_: {})
    assert ss.train(Match, time_budget=60, total_steps=500, run=tmp_path, show="none").verdict.fresh


def test_a_verdict_has_the_time_to_start_many_simulators_that_wait(monkeypatch: pytest.MonkeyPatch) -> None:
    def reserve_seconds(workers: int, cores: int) -> float:
        monkeypatch.setattr(costs, "count_usable_cores", lambda: cores)
        test = costs.describe_test(Run(workers=workers, waits=True), UserObjects(), None, costs.Episode(60, 3), workers)
        return 60 - allot(Limit(60, True, next_phase=Phase.TRAINING), 10**6, Costs(test=test)).end_of_training

    assert reserve_seconds(8, cores=8) > 10  # two episodes of 3 s, and the replays of the control experiment
    assert reserve_seconds(64, cores=2) > reserve_seconds(64, cores=64) + 3
    assert reserve_seconds(6_400, cores=1) <= 0.4 * 60


@pytest.mark.slow
@pytest.mark.quiet
def test_a_verdict_has_whole_episodes_whose_length_only_training_has_shown(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(budget, "list_candidates", lambda *_: {})
    monkeypatch.setattr(Trainer, "_can_correct_schedules", lambda *_: False)  # as if the first estimate were right
    monkeypatch.setattr(timetable, "SAFETY", 2.0)
    options = {"env_kwargs": {"length": 60, "wait": 0.05}, "algorithm": "ppo", "show": "none"}
    assert ss.train(Match, time_budget=25, run=tmp_path, **options).verdict.played >= 8


def test_an_error_in_one_trial_stops_the_others() -> None:
    with TrialRunner(2) as runner, pytest.raises(ZeroDivisionError):
        runner.map(lambda divisor: 1 / divisor and runner.stopping.wait(), [1, 0])


@pytest.mark.slow
@pytest.mark.quiet
def test_a_trial_that_is_continued_reports_its_whole_time(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(Trainer, "estimate_steps", lambda *_: 20_000)
    run = ss.train(Match, time_budget=15, verdict=False, run=tmp_path, show="none")
    assert run.steps > 25_000
    assert run.seconds * run.steps_per_second == pytest.approx(run.steps, rel=0.01)
