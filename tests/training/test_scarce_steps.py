"""Where steps are not negligible, a budget says what it buys, shares its steps, and follows the clock."""

from __future__ import annotations

import json
import shutil
import time
from dataclasses import replace
from functools import partial
from pathlib import Path
from typing import Any

import numpy as np
import pytest
from harness import until
from linear_plants import Runaway
from plants import PI, Match, Room, name_sign
from step_clock import TrainingClock

import slipstream as ss
from slipstream.cli import main as cli
from slipstream.config.facts import Facts
from slipstream.examination.planning import make_plan, make_request
from slipstream.experience.logs.step_log import StepLog, read_logged_steps
from slipstream.planning.portfolio import list_candidates
from slipstream.store.replay_result import Differs
from slipstream.tools.report.write import report
from slipstream.training.race import budget
from slipstream.training.race.reach import describe_reach
from slipstream.training.race.speed_meter import SpeedMeter
from slipstream.training.race.trainer import Trainer

DEAR = Facts("categorical", features=2, step_seconds=3e-3, length=1_000)


def compute(seconds: float) -> None:
    end = time.process_time() + seconds
    while time.process_time() < end:
        pass


class Laborious(Match):
    """Computes for 0.3 ms in each step."""

    def step(self, action: Any) -> Any:
        compute(3e-4)
        return super().step(action)


def plan_budget(facts: Facts, **options: Any) -> Any:
    request, objects = make_request(partial(Match), None, {"time_budget": 60} | options)
    plan = make_plan(request, objects, examine=lambda *_: facts)
    return replace(plan, machine=replace(plan.machine, cores=2))


@pytest.mark.heavy
def test_the_start_says_what_the_time_buys() -> None:
    line = describe_reach(plan_budget(DEAR, workers=2), 60)
    assert line.startswith("a step takes 3 ms, so this budget allows at most about ")
    assert line.endswith(
        "episodes of 3 s; that is too few to learn from scratch, so give 5 minutes, or your controller"
    )
    assert "too few" not in describe_reach(plan_budget(DEAR, workers=2), 1_200)
    assert describe_reach(plan_budget(replace(DEAR, step_seconds=1e-5), workers=2), 60) == ""


@pytest.mark.heavy
def test_the_first_candidates_do_not_depend_on_the_cost_of_a_step() -> None:
    continuous = replace(DEAR, actions="gaussian", dimensions=1)
    dear = list_candidates(plan_budget(continuous), "gaussian")
    cheap = list_candidates(plan_budget(replace(continuous, step_seconds=1e-5)), "gaussian")
    assert list(dear.items())[:5] == list(cheap.items())[:5]
    assert list(dear)[:5] == ["MBPG", "LQR", "default", "off-policy", "evolution strategy"]


def test_a_slow_start_is_not_taken_for_a_slow_environment(monkeypatch: pytest.MonkeyPatch) -> None:
    meter = SpeedMeter(ss.Run(), 0)
    for now, steps in [(0.0, 0), (9.0, 0), (10.0, 100), (11.0, 600), (12.0, 1_100), (14.0, 1_100)]:
        monkeypatch.setattr("slipstream.system.clock._source", [lambda now=now: now])
        meter.note(steps)
    assert meter.speed == 500


@pytest.mark.guarantee
@pytest.mark.trains
def test_an_off_policy_trial_learns_from_the_steps_of_the_others_and_replays(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr("slipstream.training.race.validation_set.BRACKET_FRACTION", 0.0)
    candidates = {"default": {}, "other": {"algo.gamma": 0.9}, "off-policy": {"algorithm": "dqn"}}
    monkeypatch.setattr(budget, "list_candidates", lambda *_: candidates)
    run = ss.train(Laborious, time_budget="10m", total_steps=1_500, against=name_sign, run=tmp_path, show="none")
    with np.load(next(tmp_path.glob("attempts/3/shared/*.npz"))) as shared:
        assert len(shared["reward"]) >= 1_000
        assert shared["reward"].mean() > 0.5  # the controller's episodes are among them
    assert not (tmp_path / "attempts/.steps").exists()
    assert ss.replay(tmp_path / "attempts/3").identical
    work = run.summary["work_seconds"]
    assert work["steps"] > 3e-4 * 3 * 1_500
    assert "Where the time went" in report([tmp_path]).read_text(encoding="utf-8")


@pytest.mark.slow
def test_the_trial_from_scratch_learns_from_the_executed_actions_of_corrections(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr("slipstream.training.race.validation_set.BRACKET_FRACTION", 0.0)
    scratch = {"algorithm": "dqn", "residual.form": "none"}
    candidates = {"default": {}, "off-policy": {"algorithm": "dqn"}, "from scratch": scratch}
    monkeypatch.setattr(budget, "list_candidates", lambda *_: candidates)
    monkeypatch.setattr(budget, "count_slots", lambda _: 1)
    run = ss.train(Laborious, base=name_sign, time_budget="10m", total_steps=1_200, run=tmp_path, show="none")
    assert not any(trial["failure"] for trial in run.summary["attempts"])
    with np.load(next(tmp_path.glob("attempts/2/shared/*.npz"))) as corrections:
        assert corrections["obs"].shape[1] == ss.load(tmp_path / "attempts/2").description.shape[0]
        assert (corrections["reward"][corrections["action"] == 0] > 0).all()  # that follows the controller
        assert len(corrections["reward"]) >= 1_000
    with np.load(next(tmp_path.glob("attempts/3/shared/*.npz"))) as shared:
        before_steps = np.delete(shared["obs"], np.cumsum(shared["length"] + 1) - 1, axis=0)
        is_right = shared["action"] == [name_sign(obs) for obs in before_steps]
        assert len(is_right) >= 2_400
        assert np.array_equal(is_right, shared["reward"] > 0)


class LaboriousRoom(Room):
    """The same cost with a continuous action."""

    def step(self, action: Any) -> Any:
        compute(3e-4)
        return super().step(action)


@pytest.mark.guarantee
@pytest.mark.trains
def test_corrections_fit_their_models_to_the_steps_of_each_other_and_replay(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr("slipstream.training.race.validation_set.BRACKET_FRACTION", 0.0)
    mbpg = {"algorithm": "mbpg", "algo.model_updates": 5, "algo.policy_updates": 2}
    monkeypatch.setattr(
        budget, "list_candidates", lambda *_: {"default": {}, "MBPG": mbpg, "LQR": {"algorithm": "lqr"}}
    )
    monkeypatch.setattr(budget, "count_slots", lambda _: 1)
    run = ss.train(LaboriousRoom, base=PI, time_budget="10m", total_steps=1_500, run=tmp_path, show="none")
    assert not any(trial["failure"] for trial in run.summary["attempts"])
    for trial in (tmp_path / "attempts/2", tmp_path / "attempts/3"):
        assert ss.replay(trial).identical
        shutil.rmtree(trial / "shared")
        with pytest.raises(Differs):  # so it has learned from them
            ss.replay(trial)


def test_a_correction_beyond_the_span_of_the_reader_is_left_out(tmp_path: Path) -> None:
    env = StepLog(Room(), tmp_path, 1)
    observations = [env.reset(seed=0)[0]]
    observations += [env.step(np.float32([0.9 if step == 2 else 0.1]))[0] for step in range(20)]
    steps = read_logged_steps(tmp_path, 0, observations[0].size, 10**6, bounds=np.float32([0.5]))
    assert steps["length"].tolist() == [2, 17]
    assert steps["action"].max() == np.float32(0.1)
    assert np.array_equal(steps["obs"], np.float32(observations))


class LongRoom(LaboriousRoom):
    """Its episode outlasts the examination."""

    def reset(self, **arguments: Any) -> Any:
        self.age = 0
        return super().reset(**arguments)

    def step(self, action: Any) -> Any:
        self.age += 1
        obs, reward, _, _, info = super().step(action)
        return obs, reward, False, self.age >= 5_000, info


@pytest.mark.slow
@pytest.mark.quiet
def test_training_begins_during_a_long_control_experiment(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    control_before_training = budget.control_before_training

    def wait_for_training(*arguments: Any, **options: Any) -> Any:
        until(lambda: (tmp_path / "attempts/1/metrics.jsonl").exists())
        return control_before_training(*arguments, **options)

    monkeypatch.setattr(budget, "control_before_training", wait_for_training)
    monkeypatch.setattr(budget, "count_slots", lambda _: 2)
    monkeypatch.setattr("slipstream.training.race.pilot.count_slots", lambda _: 2)
    run = ss.train(LongRoom, base=PI, tune=False, time_budget=60, run=tmp_path, show="none")
    assert run.verdict.comparisons
    assert "has changed" not in (tmp_path / "attempts/1/log.jsonl").read_text(encoding="utf-8")
    assert ss.replay(tmp_path / "attempts/1").identical


@pytest.mark.guarantee
@pytest.mark.slow
@pytest.mark.quiet
@pytest.mark.usefixtures("step_clock")
def test_a_schedule_that_would_miss_the_deadline_is_corrected_and_replayed(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    estimates = []

    def overestimate_at_first(*arguments: Any, estimate: Any = Trainer.estimate_steps, **options: Any) -> int:
        estimates.append(estimate(*arguments, **options))
        return estimates[-1] * (1 if arguments[1].steps else 20)

    monkeypatch.setattr(Trainer, "estimate_steps", overestimate_at_first)
    run = ss.train(Laborious, time_budget=40, verdict=False, callbacks=TrainingClock(1e-3), run=tmp_path, show="none")
    assert run.steps > 0.8 * ss.load(run).run.total_steps
    assert len(json.loads((tmp_path / "parts.json").read_text())) > 1
    assert ss.replay(run).identical


@pytest.mark.heavy
def test_check_names_a_plant_that_diverges(capsys: pytest.CaptureFixture[str]) -> None:
    cli.run(["check", "linear_plants:Runaway"])
    assert "divergence_limit" in capsys.readouterr().out


@pytest.mark.trains
def test_training_cuts_episodes_that_diverge_and_finds_the_scale_of_actions(tmp_path: Path) -> None:
    run = ss.train(Runaway, total_steps=10_000, run=tmp_path, show="none")
    assert -1e6 < run.mean_return < 0
    assert run.summary["mean_length"] < Runaway.LENGTH / 2
    assert np.exp(ss.load(run).run.net.log_std) < 0.2
    assert ss.evaluate(run, 3).mean < -1e6  # it plays whole episodes
    assert run.verdict.fresh
    assert run.verdict.mean < -1e6  # and so does the verdict
