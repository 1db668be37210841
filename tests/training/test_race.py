"""The race of a time budget: its schedule, its choices, and the episodes on which it makes them."""

from __future__ import annotations

import json
import math
import os
import shlex
import shutil
import signal
import sys
import time
from dataclasses import replace
from pathlib import Path
from typing import Any
from unittest.mock import Mock

import gymnasium as gym
import numpy as np
import pytest
from harness import finish, start, until
from plants import Match, name_sign

import slipstream as ss
from slipstream.cli import main as cli
from slipstream.config.facts import Facts
from slipstream.evaluation.finished_run import FinishedRun
from slipstream.evaluation.validation import Validation, ValidationSet
from slipstream.examination.planning import make_plan, make_request
from slipstream.tools.report.race import make_race_chart
from slipstream.training.callbacks import Callbacks
from slipstream.training.race import budget, race, refinement, schedule, standings, state
from slipstream.training.race.ledger import Ledger, TrialRecord, read_ledger
from slipstream.training.race.referee import Referee
from slipstream.training.race.validation_set import SLOWNESS, START_SECONDS

TWO = {"default": {}, "other": {"algo.gamma": 0.9}}
RACES_ON_ANY_CPU = (
    "import sys; from slipstream.cli import main as cli; from slipstream.training.race import schedule; "
    "schedule.MIN_SLICE_STEPS = 500; sys.exit(cli.run(sys.argv[1:]))"
)
QUICK = {"time_budget": 600, "total_steps": 600, "algorithm": "ppo", "show": "none"}


def make_trial(number: int, returns: list[float | None], learner: str = "a", gain: float = 0.0) -> TrialRecord:
    trial = TrialRecord(number, str(number), {}, 1, learner=learner, returns=returns)
    standings.score_trial(trial, len(returns))
    trial.history = [[1.0, trial.score - gain], [2.0, trial.score]]
    return trial


LUCK = np.random.default_rng(0).normal(0, 100, 40)


def add_luck(mean: float, seed: int = 1) -> list[float | None]:
    noise = np.random.default_rng(seed).normal(0, 1, len(LUCK))
    return (LUCK + noise - noise.mean() + mean).tolist()


def test_the_best_checkpoint_is_replaced_by_a_paired_test() -> None:
    best_checkpoint = add_luck(0.0, seed=2)
    assert standings.beats_best_checkpoint(add_luck(1.0), best_checkpoint, is_preferred=False)
    assert not standings.beats_best_checkpoint(add_luck(0.05), best_checkpoint, is_preferred=False)
    assert standings.beats_best_checkpoint(add_luck(-0.05), best_checkpoint, is_preferred=True)
    assert not standings.beats_best_checkpoint(add_luck(-1.0), best_checkpoint, is_preferred=True)
    assert not standings.beats_best_checkpoint([None] * 20 + add_luck(50.0)[20:], best_checkpoint, is_preferred=True)
    assert not standings.beats_best_checkpoint([], best_checkpoint, is_preferred=True)


def test_another_kind_of_learner_stays_until_it_is_clearly_worse() -> None:
    trials = [
        make_trial(1, add_luck(3.0)),
        make_trial(2, add_luck(2.0, 2)),
        make_trial(3, add_luck(0.0, 3), "b"),
    ]
    assert [each.number for each in standings.choose_survivors(trials, 2, is_early=True)] == [1, 3]
    assert [each.number for each in standings.choose_survivors(trials, 2)] == [1, 2]
    trials[2] = make_trial(3, add_luck(1.9, 3), "b")
    assert [each.number for each in standings.choose_survivors(trials, 2)] == [1, 3]


@pytest.mark.parametrize(("gain", "last_survivors"), [(0.0, [1]), (5.0, [1, 2])])
def test_a_survivor_that_is_catching_up_is_not_dropped(gain: float, last_survivors: list[int]) -> None:
    survivors = [make_trial(1, add_luck(3.0)), make_trial(2, add_luck(0.0, 2), gain=gain)]
    assert [each.number for each in standings.choose_last_survivors(survivors, 1)] == last_survivors


class Simulation:
    """A race of the real schedule and choices, whose clock, runs and validations are arithmetic.

    Each lane has a clock of its own. A time slice takes `OVERHEAD` seconds in which its cores do nothing.
    """

    OVERHEAD = 0.3
    EPISODE_STEPS = 200

    def __init__(self, cores: int, seconds: float, improves: bool, directory: Path, patch: pytest.MonkeyPatch) -> None:
        self.time = self.busy = 0.0
        self.improves = improves
        facts = Facts("gaussian", features=4, dimensions=1, step_seconds=2e-5, length=200)
        request, objects = make_request(Match, None, {"time_budget": seconds})
        plan = make_plan(request, objects, examine=lambda *_: facts)
        plan = replace(plan, machine=replace(plan.machine, cores=cores))
        self.ledger = Ledger.for_plan(plan, seconds)
        vars(self.ledger).update(
            slots=cores, speed=4e4, speed_cores=2, step_seconds=2e-5, episode_steps=self.EPISODE_STEPS, is_race=True
        )
        patch.setattr(state.BudgetState, "now", property(lambda _: self.time))
        patch.setattr(state.BudgetState, "save", lambda _: None)
        patch.setattr(refinement.source, "read", lambda _: Mock())
        self.state = state.BudgetState(plan, objects, directory, self.ledger, "plain")
        self.state.runner.map = self.run_slots
        trainer = budget.Trainer(self.state, Callbacks(), lambda _: None)
        trainer.train = self.train
        race.Race(self.state, trainer, self, budget.list_candidates(plan, "gaussian")).run()

    def run_slots(self, work: Any, items: Any, on_poll: Any) -> None:
        begun, ends = self.time, []
        for item in items:
            self.time = begun
            work(item)
            ends.append(self.time)
        self.time = max(ends)

    def train(self, trial: TrialRecord, cores: int, end: float, slices: object) -> None:
        self.busy += cores * (end - self.time - self.OVERHEAD)
        trial.core_seconds += cores * (end - self.time)
        self.time = end

    def validate(self, trial: TrialRecord, result: None) -> None:
        trial.validation_seconds = (self.ledger.validation.seconds - START_SECONDS) / SLOWNESS
        self.time += trial.validation_seconds
        self.busy += trial.validation_seconds
        level = math.log(trial.core_seconds) - trial.number % 5 if self.improves else 0.0
        trial.returns = (LUCK + level).tolist()
        standings.score_trial(trial, len(LUCK))
        trial.history.append([self.time, trial.score])
        if standings.beats_best_checkpoint(trial.returns, self.ledger.best_checkpoint.returns, is_preferred=False):
            self.ledger.best = trial.number
            self.ledger.best_checkpoint.returns = trial.returns

    def validate_best_checkpoint_again(self) -> None:
        pass


@pytest.mark.heavy
@pytest.mark.parametrize(("cores", "seconds"), [(1, 120), (2, 120), (3, 600), (8, 120), (64, 120), (64, 8 * 3600)])
def test_a_simulated_race_keeps_its_cores_busy(
    cores: int, seconds: float, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    simulation = Simulation(cores, seconds, True, tmp_path, monkeypatch)
    trials = simulation.ledger.trials
    end = simulation.state.end_of_training  # the rest is the verdict's
    assert end >= 0.96 * seconds
    assert end - schedule.MIN_SLICE_SECONDS < simulation.time <= end + 1
    assert simulation.busy >= 0.9 * cores * end
    assert len({trial.name for trial in trials}) == len(trials) >= max(cores, 6)
    assert len({trial.learner for trial in trials}) >= 3
    is_large = cores == 64 or seconds > 120
    assert any("net.hidden" in trial.options and "units" in trial.name for trial in trials) == is_large
    assert any("seed" in trial.options for trial in trials if not trial.parent) == is_large
    validations = sorted(time for trial in trials for time, _ in trial.history)
    assert np.diff(validations).max() <= max(30, 0.08 * seconds)


class EarlySimulation(Simulation):
    """Each schedule ends seconds before its time slice, and a further slice would take longer than that to start."""

    def train(self, trial: TrialRecord, cores: int, end: float, slices: object) -> None:
        self.ledger.overhead = 6.0 * trial.last
        super().train(trial, cores, end - 7.0 * trial.last, slices)


@pytest.mark.heavy
def test_a_dropped_trial_gets_no_time_that_is_too_short_for_a_survivor(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(refinement, "is_worth_a_round", lambda *_: False)
    trials = EarlySimulation(2, 120, True, tmp_path, monkeypatch).ledger.trials
    dropped = [trial.history[-1][0] for trial in trials if not trial.last]
    assert max(dropped) < min(trial.history[-1][0] for trial in trials if trial.last)


@pytest.mark.heavy
def test_a_later_bracket_combines_the_best_candidates(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    trials = {trial.name: trial for trial in Simulation(2, 600, True, tmp_path, monkeypatch).ledger.trials}
    (combined,) = [name for name in trials if " and " in name and ", " not in name]
    first, second = (trials[name].options for name in combined.split(" and "))
    assert trials[combined].options == first | second
    assert len(first | second) == len(first) + len(second)


@pytest.mark.heavy
@pytest.mark.parametrize(("episode_steps", "is_refined"), [(200, True), (20_000, False)])
def test_a_bracket_ends_with_refinements_if_they_get_enough_episodes(
    episode_steps: int, is_refined: bool, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(Simulation, "EPISODE_STEPS", episode_steps)
    ledger = Simulation(2, 120, True, tmp_path, monkeypatch).ledger
    refinements = [trial for trial in ledger.trials if trial.parent]
    assert bool(refinements) == is_refined
    for trial in refinements:
        parent = ledger.trials[trial.parent - 1]
        assert parent.learner == "policy gradient"
        assert parent.history[-1][0] <= 0.81 * 120 < trial.history[0][0]


@pytest.mark.heavy
def test_a_race_that_improves_nothing_ends_early(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, capsys: pytest.CaptureFixture[str]
) -> None:
    assert Simulation(2, 8 * 3600, False, tmp_path, monkeypatch).time < 2 * 3600
    assert "the budget ends early" in capsys.readouterr().out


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
    monkeypatch.setattr("slipstream.training.race.pilot.PILOT_FRACTION", 0.0)
    monkeypatch.setattr("slipstream.training.race.validation_set.BRACKET_FRACTION", 0.0)
    monkeypatch.setattr(budget, "allot_verdict_seconds", lambda _: 0.5)


@pytest.mark.trains
@pytest.mark.usefixtures("two_candidates")
def test_trials_play_the_same_whole_episodes_of_the_training_data(tmp_path: Path, capsys: Any) -> None:
    held_out = {"env_kwargs": {"length": 600}, "evaluate_env_kwargs": {"price": 5_000}, "against": lambda obs: 0}
    result = ss.train(Weather, run=tmp_path, **QUICK | held_out | {"show": "plain"})
    first, second = (trial["score"] for trial in result.summary["attempts"])
    assert 1_000 < first == second < 1_100
    assert "validation return at" in capsys.readouterr().out
    chart = make_race_chart(json.loads((tmp_path / "budget.json").read_text()))
    assert {series["name"] for series in chart["series"][:2]} == {"1: default", "2: other"}
    assert 1_000 < chart["series"][-1]["y"][0] < 1_100


@pytest.mark.trains
@pytest.mark.usefixtures("two_candidates")
def test_a_validation_without_an_episode_leaves_a_trial_its_score(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, capsys: pytest.CaptureFixture[str]
) -> None:
    def validate_again_too_late(self: Referee, *others: Any, validate: Any = Referee.validate) -> None:
        validate(self, *others)
        self._make_stop_rule = lambda: lambda: True
        validate(self, *others)
        del self._make_stop_rule

    monkeypatch.setattr(Referee, "validate", validate_again_too_late)
    result = ss.train(Weather, workers=os.cpu_count(), run=tmp_path, **QUICK | {"show": "plain"})
    assert capsys.readouterr().out.count(": no episode after") == 2
    first, second = (trial["score"] for trial in result.summary["attempts"])
    assert 1_000 < first == second < 1_100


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
    chart = make_race_chart({"attempts": trials, "best": 8, "rules": {}})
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
def test_patience_ends_one_trial_and_a_target_the_budget(tmp_path: Path) -> None:
    options = QUICK | {"total_steps": 400_000, "time_budget": 3_000, "workers": os.cpu_count()}
    patient = ss.train(Weather, evaluate_every=1_000, evaluate_patience=1, run=tmp_path / "patience", **options)
    assert [trial["steps"] < 400_000 for trial in patient.summary["attempts"]] == [True, True]
    reached = ss.train(Weather, target_return=500, run=tmp_path / "target", **options)
    assert len(reached.summary["attempts"]) == 1
    assert reached.solved_at


@pytest.mark.slow
def test_a_repeated_call_with_a_larger_budget_goes_on(tmp_path: Path) -> None:
    options = {"run": tmp_path, "resume": True, "verdict": False, "show": "none"}
    first = ss.train(Match, time_budget=5, **options)
    second = ss.train(Match, time_budget=12, **options)
    assert ss.train(Match, time_budget=12, **options).steps == second.steps > first.steps
    further = ss.resume(tmp_path, total_steps=second.steps + 1_000, show="none")
    with pytest.warns(UserWarning, match="has finished.*--time-budget 8"):
        assert ss.train(Match, time_budget=20, **options).steps == further.steps


@pytest.mark.slow
@pytest.mark.quiet
def test_a_second_bracket_continues_the_leader_beside_its_variants(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(budget, "list_candidates", lambda *_: TWO)
    monkeypatch.setattr(schedule, "MIN_SLICE_STEPS", 500)
    monkeypatch.setattr(schedule, "MIN_SLICE_SECONDS", 2.0)
    monkeypatch.setattr(schedule, "MIN_BRACKET_SECONDS", 10.0)
    result = ss.train(Match, time_budget=85, run=tmp_path, show="none")
    trials = result.summary["attempts"]
    wider = next(trial for trial in trials if trial["name"].endswith("128 units"))
    second_bracket = wider["history"][0][0]
    assert second_bracket > 14
    assert any(trial["history"][0][0] < 14 < second_bracket < trial["history"][-1][0] for trial in trials)
    assert not any(trial["failure"] for trial in trials)
    assert result.verdict.mean > 9


@pytest.mark.slow
@pytest.mark.quiet
@pytest.mark.guarantee
def test_a_race_that_is_killed_in_its_last_round_is_resumed(tmp_path: Path) -> None:
    def is_in_last_round() -> bool:
        ledger = read_ledger(run)
        return bool(ledger and ledger.bracket and ledger.bracket.round == 3)

    run = tmp_path / "run"
    options = ["--time-budget", 70, "--against", "plants:name_sign", "--run", run]
    process = start("train", "plants:Match", *options, program=[sys.executable, "-c", RACES_ON_ANY_CPU])
    until(is_in_last_round, 90)
    os.killpg(process.pid, signal.SIGKILL)
    finish(process)
    before = read_ledger(run)
    assert ss.evaluate(run, 32).mean > 9
    result = ss.resume(run, show="none")
    after = read_ledger(run)
    assert after.finished
    assert len(after.trials) == len(before.trials)
    grown = [new.number for old, new in zip(before.trials, after.trials, strict=True) if new.steps > old.steps]
    assert grown == sorted(before.bracket.survivors)
    assert result.verdict.mean > 9
    assert after.rules == {f"the controller {name_sign.__name__}": 10}
    assert result.summary["race_seconds"] == 70
    assert cli.run(["replay", str(run), "--until-update", "200"]) == 0
    assert cli.run(["report", str(run)]) == 0


@pytest.mark.slow
@pytest.mark.quiet
@pytest.mark.guarantee
def test_a_refinement_is_resumed_elsewhere_and_delivered_as_an_ordinary_run(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    def interrupt_refinement(
        self: budget.Trainer, trial: TrialRecord, *others: Any, train: Any = budget.Trainer.train, **options: Any
    ) -> Any:
        if trial.parent and self.state.directory.name == "first":
            raise KeyboardInterrupt
        return train(self, trial, *others, **options)

    monkeypatch.setattr(budget, "list_candidates", lambda *_: {"default": {}, "search": {"algorithm": "cmaes"}})
    monkeypatch.setattr(schedule, "MIN_SLICE_STEPS", 500)
    monkeypatch.setattr(schedule, "MIN_SLICE_SECONDS", 2.0)
    monkeypatch.setattr(refinement, "MIN_EPISODES", 1)
    monkeypatch.setattr("slipstream.training.race.proposals.Proposer._gets_enough_steps", lambda *_: True)
    monkeypatch.setattr(
        standings, "choose_last_survivors", lambda survivors, _: [each for each in survivors if each.number == 1]
    )
    monkeypatch.setattr(standings, "beats_best_checkpoint", lambda *_: True)
    monkeypatch.setattr(budget.Trainer, "train", interrupt_refinement)
    with pytest.raises(KeyboardInterrupt):
        ss.train("Pendulum-v1", time_budget=45, preset=False, run=tmp_path / "first", show="none")
    run = (tmp_path / "first").rename(tmp_path / "moved")
    result = ss.resume(run, show="none")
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
