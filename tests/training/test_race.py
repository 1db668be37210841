"""The race of a time budget with real trials, and the episodes on which it validates them."""

from __future__ import annotations

import io
import json
import os
import shlex
import shutil
import signal
import sys
import time
from dataclasses import replace
from pathlib import Path
from typing import Any

import gymnasium as gym
import numpy as np
import pytest
from harness import finish, start, until
from plants import Match, name_sign
from step_clock import TrainingClock

import slipstream as ss
from slipstream.cli import main as cli
from slipstream.config.facts import Facts
from slipstream.evaluation.finished.finished_run import FinishedRun
from slipstream.evaluation.validation import Validation, ValidationSet
from slipstream.examination.planning import make_plan, make_request
from slipstream.planning.allotment import SPANS, Span
from slipstream.tools.report.race import make_race_chart
from slipstream.training.callbacks import Callbacks
from slipstream.training.race import budget
from slipstream.training.race.event_log import repeat_decisions
from slipstream.training.race.ledger_file import begin_ledger, read_ledger
from slipstream.training.race.scheduling import standings, timetable
from slipstream.training.race.scheduling.ledger import BestCheckpoint, Ledger, TrialRecord
from slipstream.training.race.scheduling.messages import TimeSlice, Train, Validated
from slipstream.training.race.scheduling.scheduler import Scheduler
from slipstream.training.race.setting import describe_setting
from slipstream.training.race.state import BudgetState
from slipstream.verdict.episode import PlayedEpisode
from slipstream.verdict.metrics import Constraint, Metric, Yardstick
from slipstream.verdict.statistics.feasibility import is_near_limit, measure_violation
from slipstream.watch.terminal import Plain

TWO = {"default": {}, "other": {"algo.gamma": 0.9}}
QUICK = {"time_budget": 600, "total_steps": 600, "algorithm": "ppo", "show": "none"}


def make_state(directory: Path, **options: Any) -> BudgetState:
    facts = Facts("gaussian", features=4, dimensions=1, step_seconds=2e-5, length=200, bounded=True)
    request, objects = make_request(Match, None, {"time_budget": 120} | options)
    plan = make_plan(request, objects, examine=lambda *_: facts)
    ledger = replace(begin_ledger(plan, 120), is_race=True, speed_cores=1, overhead=0.0)
    return BudgetState(plan, objects, directory, ledger, "none")


def test_the_schedules_of_a_run_span_all_slices_of_its_order(tmp_path: Path) -> None:
    state = make_state(tmp_path)
    state.ledger.trials.append(TrialRecord(1, "PPO", {}, 1, learner="policy gradient", speed=1_000.0))
    trainer = budget.Trainer(state, Callbacks(), print)
    order = Train(1, 1, 10.0, [TimeSlice(1, 10.0), TimeSlice(1, 90.0)])
    trainer.fix_options(order)
    training = trainer.prepare_training(order)
    assert training.run.total_steps == 97_000
    assert training.deadline == state.begun + 10


@pytest.mark.parametrize(
    ("options", "names"),
    [
        ({}, {"PPO", "LQR", "CMA-ES", "SAC", "PPO, γ 0.9", "PPO, LSTM"}),
        ({"algorithm": "sac"}, {"SAC", "SAC, γ 0.999"}),
    ],
)
def test_candidates_are_named_by_their_algorithms(options: dict[str, Any], names: set[str], tmp_path: Path) -> None:
    state = make_state(tmp_path, **options)
    found = [each.name for each in describe_setting(state, budget.list_candidates(state.plan, "gaussian")).candidates]
    assert names <= set(found)
    assert len(set(found)) == len(found)
    assert "SAC, LSTM" not in found  # it would fail


def test_a_name_is_printed_to_a_log_file_of_windows() -> None:
    file = io.BytesIO()
    view = Plain(io.TextIOWrapper(file, "cp1252", newline=""), 0)
    view.say("PPO, γ 0.9")
    assert file.getvalue() == b"PPO, ? 0.9\n"


class Weather(gym.Env):
    """The return is the episode's weather plus `price`, whatever the actions. Half of it comes at the last step."""

    observation_space = gym.spaces.Box(0, 1, (1,), np.float32)
    action_space = gym.spaces.Discrete(2)

    def __init__(self, price: float = 0.0, length: int = 20, broken: str = "") -> None:
        self.price = price
        self.length = length
        self.broken = broken

    def reset(self, *, seed: int | None = None, options: Any = None) -> Any:
        super().reset(seed=seed)
        if self.broken and Path(self.broken, "attempts/1").exists() and not Path(self.broken, "attempts/2").exists():
            raise RuntimeError("no licence")
        self.time = 0
        self.total = self.price + self.np_random.uniform(1_000, 1_100)
        return np.float32([0]), {}

    def step(self, action: Any) -> Any:
        self.time += 1
        ends = self.time == self.length
        return np.float32([self.time / self.length]), self.total / 2 * (ends + 1 / self.length), ends, False, {}


@pytest.fixture
def two_candidates(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(budget, "list_candidates", lambda *_: TWO)
    monkeypatch.setitem(SPANS, Span.PILOT, SPANS[Span.PILOT]._replace(fraction=0.0))
    monkeypatch.setattr("slipstream.training.race.validation_set.BRACKET_FRACTION", 0.0)


@pytest.mark.slow
@pytest.mark.trains
@pytest.mark.usefixtures("two_candidates")
def test_trials_play_the_same_whole_episodes_of_the_training_data(tmp_path: Path, capsys: Any) -> None:
    held_out = {"env_kwargs": {"length": 600}, "evaluate_env_kwargs": {"price": 5_000}, "against": lambda obs: 0}
    result = ss.train(Weather, run=tmp_path, **QUICK | held_out | {"show": "plain"})
    first, second = (trial["score"] for trial in result.summary["attempts"])
    assert 1_000 < first == second < 1_100
    assert all(logged == repeated for logged, repeated in repeat_decisions(tmp_path))
    assert "validation return at" in capsys.readouterr().out
    chart = make_race_chart(json.loads((tmp_path / "budget.json").read_text()))
    assert {series["name"] for series in chart["series"][:2]} == {"1: PPO", "2: PPO, other"}
    assert 1_000 < chart["series"][-1]["y"][0] < 1_100


@pytest.mark.slow
@pytest.mark.trains
def test_a_validation_whose_worker_starts_late_plays_its_episodes(tmp_path: Path) -> None:
    result = ss.train(Weather, total_steps=600, verdict=False, run=tmp_path, show="none")
    finished = FinishedRun(result.directory, result.given, result.summary)
    validation = Validation(finished.run, result.given, ValidationSet(0, 2, 1, 2, 100, seconds=60.0), bool)
    validation.scheduler = replace(validation.scheduler, deadline=time.monotonic())
    assert [episode.length for episode in validation.play_policy(finished)] == [20, 20]


def test_the_chart_has_the_best_trials_and_a_refinement_branches_off() -> None:
    trials = [
        {"number": number, "name": "a", "history": [[10, -number], [20, -number], [40, -number]]}
        for number in range(1, 9)
    ]
    trials.append({"number": 9, "name": "refined", "parent": 2, "history": [[30, 5]]})
    chart = make_race_chart({"trials": trials, "best": 8, "rules": {}})
    assert [series["name"][0] for series in chart["series"]] == list("8912345")
    assert (chart["series"][1]["x"], chart["series"][1]["y"]) == ([20, 30], [-2, 5])
    assert "the best 7 of 9" in chart["about"]


@pytest.mark.slow
@pytest.mark.usefixtures("two_candidates")
def test_a_failure_of_the_first_trial_costs_only_that(tmp_path: Path) -> None:
    result = ss.train(Weather, env_kwargs={"broken": str(tmp_path)}, workers=os.cpu_count(), run=tmp_path, **QUICK)
    assert [bool(trial["failure"]) for trial in result.summary["attempts"]] == [True, False]
    assert result.summary["best_attempt"] == 2


@pytest.mark.slow
@pytest.mark.usefixtures("two_candidates")
def test_a_curriculum_is_refused(tmp_path: Path) -> None:
    with pytest.raises(ss.ConfigError, match="env_kwargs: cannot change within a time budget"):
        ss.train(Weather, on_update=lambda run: run.change(env_kwargs={"price": 1}), run=tmp_path, **QUICK)


@pytest.mark.slow
@pytest.mark.usefixtures("two_candidates")
@pytest.mark.quiet
def test_patience_ends_one_trial_and_a_target_the_budget(tmp_path: Path) -> None:
    steps = 40_000_000  # evaluations run beside training, so a fast CPU makes many steps during the first two
    options = QUICK | {"total_steps": steps, "time_budget": 3_000, "workers": os.cpu_count()}
    patient = ss.train(Weather, evaluate_every=1_000, evaluate_patience=1, run=tmp_path / "patience", **options)
    assert [trial["steps"] < steps for trial in patient.summary["attempts"]] == [True, True]
    reached = ss.train(Weather, target_return=500, run=tmp_path / "target", **options)
    assert len(reached.summary["attempts"]) == 1
    assert reached.solved_at


@pytest.mark.slow
@pytest.mark.quiet
def test_a_repeated_call_with_a_larger_budget_goes_on(tmp_path: Path) -> None:
    options = {"run": tmp_path, "resume": True, "verdict": False, "show": "none"}
    first = ss.train(Match, time_budget=5, **options)
    second = ss.train(Match, time_budget=12, **options)
    assert ss.train(Match, time_budget=12, **options).steps == second.steps > first.steps
    further = ss.resume(tmp_path, total_steps=second.steps + 1_000, show="none")
    assert ss.train(Match, time_budget=12, **options).steps == further.steps
    with pytest.raises(ss.ConfigError, match=r"has finished.*--time-budget 8"):
        ss.train(Match, time_budget=20, **options)


@pytest.mark.slow
@pytest.mark.quiet
def test_a_second_bracket_continues_the_leader_beside_its_variants(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(budget, "list_candidates", lambda *_: TWO)
    monkeypatch.setattr(timetable, "MIN_SLICE_SECONDS", 2.0)
    monkeypatch.setattr(timetable, "MIN_BRACKET_SECONDS", 10.0)
    monkeypatch.setattr(timetable, "MIN_BRACKET_STEPS", 500)
    result = ss.train(Match, time_budget=85, run=tmp_path, show="none")
    trials = result.summary["attempts"]
    wider = next(trial for trial in trials if trial["name"].endswith("128 units"))
    second_bracket = wider["history"][0][0]
    assert second_bracket > 14
    assert any(trial["history"][0][0] < 14 < second_bracket < trial["history"][-1][0] for trial in trials)
    assert not any(trial["failure"] for trial in trials)
    assert result.verdict.mean > 9


RACE = """
import sys

from step_clock import TrainingClock

import slipstream as ss
from slipstream.verdict.episode import PlayedEpisode
from slipstream.verdict.metrics import Constraint, Metric, Yardstick
from slipstream.verdict.statistics.feasibility import is_near_limit, measure_violation

options = {"time_budget": 70, "against": "plants:name_sign", "callbacks": TrainingClock(1e-4)}
ss.train("plants:Match", run=sys.argv[1], show="none", **options)
"""


@pytest.mark.slow
@pytest.mark.quiet
@pytest.mark.guarantee
@pytest.mark.usefixtures("step_clock")
def test_a_race_that_is_killed_near_its_end_is_resumed(tmp_path: Path) -> None:
    def is_near_its_end() -> bool:
        ledger = read_ledger(run)
        return bool(ledger and ledger.bracket and ledger.used > 48)

    run = tmp_path / "run"
    process = start(run, program=[sys.executable, "-c", RACE])
    until(is_near_its_end, 90)
    os.killpg(process.pid, signal.SIGKILL)
    finish(process)
    before = read_ledger(run)
    assert ss.evaluate(run, 32).mean > 9
    result = ss.resume(run, callbacks=TrainingClock(1e-4), show="none")
    after = read_ledger(run)
    assert after.finished
    assert len(after.trials) == len(before.trials)
    grown = [new.number for old, new in zip(before.trials, after.trials, strict=True) if new.steps > old.steps]
    assert set(grown) & set(before.bracket.survivors)
    assert all(logged == repeated for logged, repeated in repeat_decisions(run))
    assert result.verdict.mean > 9
    assert after.rules == {f"the controller {name_sign.__name__}": 10}
    assert result.summary["race_seconds"] == 70
    assert cli.run(["replay", str(run), "--until-update", "200"]) == 0
    assert cli.run(["report", str(run)]) == 0


@pytest.mark.slow
@pytest.mark.quiet
@pytest.mark.guarantee
@pytest.mark.usefixtures("step_clock")
def test_a_refinement_is_resumed_elsewhere_and_delivered_as_an_ordinary_run(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    def interrupt_refinement(
        self: budget.Trainer, order: Train, *others: Any, train: Any = budget.Trainer.train, **options: Any
    ) -> Any:
        if self.state.ledger.trials[order.trial - 1].parent and self.state.directory.name == "first":
            raise KeyboardInterrupt
        return train(self, order, *others, **options)

    def list_finalists(self: Scheduler, bracket: Any) -> list[TrialRecord]:
        refinements = [each for each in self.ledger.trials if each.parent and each.number not in bracket.survivors]
        return [*refinements, self.ledger.trials[0]]

    monkeypatch.setattr(budget, "list_candidates", lambda *_: {"default": {}, "search": {"algorithm": "cmaes"}})
    monkeypatch.setattr(timetable, "MIN_SLICE_SECONDS", 2.0)
    monkeypatch.setattr(timetable, "MIN_REFINEMENT_EPISODES", 1)
    monkeypatch.setattr("slipstream.training.race.scheduling.proposals.Proposer._fits", lambda *_: True)
    monkeypatch.setattr(Scheduler, "_list_finalists", list_finalists)
    monkeypatch.setattr(
        standings,
        "is_new_best_checkpoint",
        lambda ledger, event: not ledger.best or bool(ledger.trials[event.trial - 1].parent),
    )
    monkeypatch.setattr(budget.Trainer, "train", interrupt_refinement)
    options = {"callbacks": TrainingClock(1e-4), "show": "none"}
    with pytest.raises(KeyboardInterrupt):
        ss.train("Pendulum-v1", time_budget=100, preset=False, run=tmp_path / "first", **options)
    run = (tmp_path / "first").rename(tmp_path / "moved")
    result = ss.resume(run, **options)
    best = result.summary["attempts"][result.summary["best_attempt"] - 1]
    assert (best["parent"], ss.load(run).run.algorithm) == (1, "cmaes")
    assert result.verdict.mean > -400  # the search alone needs far more steps for this
    assert "random play" in [other.name for other in result.verdict.comparisons]
    assert "--algorithm cmaes" not in result.summary["start_command"]
    assert cli.run([*shlex.split(result.summary["command"])[1:], "--run", str(tmp_path / "again")]) == 0
    shutil.rmtree(run / "attempts")
    assert cli.run(["replay", str(run)]) == 0
    assert cli.run(["export", str(run), "--format", "onnx"]) == 0
    assert cli.run(["report", str(run)]) == 0


def test_a_trial_that_is_far_behind_in_both_of_two_episodes_is_outclassed() -> None:
    leader = TrialRecord(1, "MBPG", {}, 1, score=-200.0, returns=[-190.0, -210.0], gain=0.0)
    rival = TrialRecord(2, "XQC", {}, 1, score=-900.0, returns=[-600.0, -1200.0], gain=50.0)
    assert standings.is_outclassed(rival, leader, 1.0)
    assert not standings.is_outclassed(replace(rival, gain=500.0), leader, 1.0)
    assert not standings.is_outclassed(rival, replace(leader, violation=0.9), 1.0)


def test_a_feasible_trial_ranks_above_one_that_is_far_from_its_limit() -> None:
    figures = [(900.0, 0.9), (800.0, 0.8), (500.0, 0.0)]
    trials = [TrialRecord(n, "PPO", {}, 1, score=score, violation=excess) for n, (score, excess) in enumerate(figures)]
    assert [trial.score for trial in standings.rank_trials(trials)] == [500, 800, 900]


def test_a_lead_that_holds_on_the_unchanged_plant_displaces_a_larger_one_that_does_not() -> None:
    equal = [0.0, 10.0, 20.0, 30.0]
    modest = [1.0, 11.1, 20.9, 31.0]
    fragile = [-2.0, 50.0, 60.0, 70.0]
    ledger = Ledger({}, None, 60, trials=[TrialRecord(1, "PPO", {}, 1)], best=1, base_returns=equal)

    def is_new_best(challenger: list[float], holder: list[float]) -> bool:
        ledger.best_checkpoint = BestCheckpoint(holder, is_worse_unchanged=holder is fragile)
        event = Validated(1, challenger, 1.0, is_worse_unchanged=challenger is fragile)
        return standings.is_new_best_checkpoint(ledger, event)

    assert is_new_best(modest, fragile)
    assert not is_new_best(fragile, modest)
    assert is_new_best(fragile, equal)  # the ending then tells what was found


@pytest.mark.parametrize(
    ("loss", "base_loss", "is_safe_kept"), [(0.4, 9.0, True), (-1.0, 9.0, True), (0.9, 9.0, False), (0.4, 0.4, False)]
)
def test_a_little_return_is_given_for_a_safe_distance(loss: float, base_loss: float, is_safe_kept: bool) -> None:
    near = [18.0, 19.0, 20.0, 21.0]
    safe = [each - loss for each in near]
    of_base = [each - base_loss for each in near]
    trials = [TrialRecord(1, "PPO", {}, 1)]
    ledger = Ledger({}, None, 60, trials=trials, best=1, base_returns=of_base, is_base_feasible=True)
    ledger.best_checkpoint = BestCheckpoint(near, is_near_limit=True)
    assert standings.is_new_best_checkpoint(ledger, Validated(1, safe, 1.0)) == is_safe_kept
    ledger.best_checkpoint = BestCheckpoint(safe)
    assert standings.is_new_best_checkpoint(ledger, Validated(1, near, 1.0, is_near_limit=True)) != is_safe_kept


@pytest.mark.parametrize(
    ("mean", "count", "is_near"), [(11.61, 64, True), (11.19, 64, False), (11.19, 16, True), (11.0, 16, False)]
)
def test_a_safe_distance_grows_with_the_error_of_the_validation(mean: float, count: int, is_near: bool) -> None:
    cost = Metric("cost", "sum", "cost")
    yardstick = Yardstick((cost,), (Constraint(cost, 12.0),))
    episodes = [PlayedEpisode((n, 0), (n, 0), 0.0, metrics={"cost": mean + 1.2 * (-1) ** n}) for n in range(count)]
    assert not measure_violation(yardstick, episodes)
    assert is_near_limit(yardstick, episodes) == is_near


@pytest.mark.parametrize("is_base_feasible", [True, False])
def test_a_policy_that_equals_a_feasible_controller_displaces_none_near_the_limit(is_base_feasible: bool) -> None:
    equal = [0.0, 10.0, 20.0, 30.0]
    better = [5.0, 15.1, 24.9, 35.0]
    trials = [TrialRecord(number, "PPO", {}, 1) for number in (1, 2)]
    ledger = Ledger({}, None, 60, trials=trials, best=1, base_returns=equal, is_base_feasible=is_base_feasible)

    def is_new_best(challenger: tuple[list[float], float], holder: tuple[list[float], float]) -> bool:
        ledger.best_checkpoint = BestCheckpoint(holder[0], violation=holder[1])
        return standings.is_new_best_checkpoint(ledger, Validated(2, challenger[0], 1.0, violation=challenger[1]))

    assert is_new_best((better, 0.05), (equal, 0.0)) == is_base_feasible
    assert is_new_best((equal, 0.0), (better, 0.05)) != is_base_feasible
    assert not is_new_best((better, 0.5), (equal, 0.0))
