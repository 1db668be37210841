"""Whole runs with scenarios, metrics and constraints."""

from __future__ import annotations

import os
import signal
import warnings
from pathlib import Path
from typing import Any

import harness
import numpy as np
import pytest
from weeks import Plant, list_weeks, read_carbon, run_fully, run_half

import slipstream as ss
from benchmarks.learning.yardstick.turbine import LIMIT, OPTIMUM, Turbine
from slipstream.tools.report.write import report
from slipstream.watch.reader import read_metrics

pytestmark = pytest.mark.trains
LISTS = {"train": list_weeks(0, 4), "validation": list_weeks(4, 7), "test": list_weeks(7, 12)}
SMALL_MODEL = {"model_updates": 10, "policy_updates": 5, "horizon": 4, "round_steps": 200, "warmup_steps": 400}


@pytest.mark.parametrize(
    ("options", "seeds"),
    [
        pytest.param({"residual": {"noise": 0.3}, "total_steps": 200_000}, 1, id="single run"),
        pytest.param({"time_budget": 40}, 3, id="defaults", marks=[pytest.mark.slow, pytest.mark.quiet]),
    ],
)
def test_a_feasible_policy_replaces_a_controller_that_violates_the_limit(
    options: dict[str, Any], seeds: int, tmp_path: Path
) -> None:
    """It judges the seed with the median cost, as a run may end too near the limit for its test to decide."""
    options = options | {"base": run_half, "constraints": {"cost": LIMIT}, "show": "none"}
    runs = [ss.train(Turbine, seed=seed, run=tmp_path / str(seed), **options) for seed in range(seeds)]
    run = sorted(runs, key=lambda each: each.verdict.metrics["cost"].mean)[seeds // 2]
    verdict = run.verdict
    assert verdict.feasible, str(verdict)
    assert verdict.beats_base
    assert verdict.metrics["cost"].other_mean == 25
    assert "violates a limit" in str(verdict)
    exported = tmp_path / "policy.safetensors"
    with warnings.catch_warnings(action="error", category=UserWarning):
        ss.export(run, "policy", out=exported)
    test = ss.evaluate(ss.load(exported, base=run_half), env=Turbine, seed=5, metrics={"cost": "sum"})
    assert test.metrics["cost"].mean < LIMIT
    assert test.mean > 0.85 * OPTIMUM


@pytest.mark.slow
@pytest.mark.parametrize("role", ["base", "against"])
def test_an_infeasible_policy_is_not_advised(role: str, tmp_path: Path) -> None:
    options = {role: lambda obs: np.float32([0]), "algorithm": "ppo", "total_steps": 2_000}
    verdict = ss.train(Turbine, constraints={"cost": ">= 101"}, run=tmp_path, show="none", **options).verdict
    assert verdict.comparisons[0].outcome == "better"
    assert str(verdict).splitlines()[1].startswith("No feasible policy was found")
    assert not verdict.beats_base
    assert "export" not in verdict.advice
    with pytest.warns(UserWarning, match=r"its constraints\. No feasible policy was found"):
        ss.export(tmp_path, "policy")


@pytest.mark.slow
@pytest.mark.parametrize("options", [{}, {"time_budget": "10m", "total_steps": 20_000}], ids=["run", "race"])
def test_only_the_verdict_plays_the_test(options: dict[str, Any], tmp_path: Path) -> None:
    log = tmp_path / "weeks.txt"
    run = ss.train(
        Plant,
        env_kwargs={"log": str(log)},
        scenarios=LISTS,
        metrics={"power": "max", "<carbon>": lambda env: env.unwrapped.carbon},
        constraints={"power": 30},
        run=tmp_path / "run",
        show="none",
        **options or {"algorithm": "ppo", "total_steps": 2_000},
    )
    weeks = [int(line) for line in log.read_text().split()]
    first_test = next(index for index, week in enumerate(weeks) if week >= 7)
    assert set(weeks[:first_test]) == set(range(7))
    assert set(weeks[first_test:]) == set(range(7, 12))
    rows = run.verdict.scenarios
    assert [row["scenario"] for row in rows] == [each["name"] for each in LISTS["test"]]
    carbon = [2 * (row["return"] - 10 * week) for week, row in enumerate(rows, 7)]
    assert [row["<carbon>"] for row in rows] == pytest.approx(carbon, abs=1e-3)
    assert run.verdict.feasible
    report([run.directory], tmp_path / "report.html")
    page = (tmp_path / "report.html").read_text(encoding="utf-8")
    assert "week 11" in page
    assert "<carbon>" not in page
    assert ss.evaluate(run).mean == pytest.approx(run.verdict.mean, rel=0.05)
    assert len(ss.evaluate(run, scenarios="validation").scenarios) == 3


@pytest.mark.slow
def test_the_verdict_says_which_lists_were_missing_and_whose_mean_is_the_limit(tmp_path: Path) -> None:
    options = {"scenarios": LISTS["train"], "constraints": {"power": "controller"}, "against": run_fully}
    run = ss.train(Plant, algorithm="ppo", total_steps=500, run=tmp_path, show="none", **options)
    assert [row["power"] for row in run.verdict.scenarios[1::2]] == [55] * 4
    assert ss.evaluate(run).metrics["power"].other_mean == 55
    assert ss.evaluate(run, against=run_half).metrics["power"].note == "that needs run_fully as against"
    assert "no test list" in str(run.verdict)
    assert "no validation list" in str(run.verdict)


@pytest.mark.guarantee
@pytest.mark.slow
@pytest.mark.parametrize(
    "learner",
    [{"algorithm": name} for name in ("ppo", "a3c", "sac", "cmaes")] + [{"algorithm": "mbpg", "algo": SMALL_MODEL}],
    ids=lambda learner: learner["algorithm"],
)
def test_a_constrained_run_is_killed_resumed_and_replayed(learner: dict[str, Any], tmp_path: Path) -> None:
    def kill_worker(live: harness.Live) -> bool:
        live.steps_reach(20_000 if learner["algorithm"] == "cmaes" else 1_000)
        pid = live.worker(0)
        os.kill(pid, signal.SIGKILL)
        live.worker(0, but=pid)
        live.steps_reach(live.steps + 500)
        return True

    run = tmp_path / "run"
    scenarios = [each | {"env_kwargs": {"size": 1 + index % 2}} for index, each in enumerate(LISTS["train"])]
    options = {"scenarios": scenarios, "metrics": {"carbon": read_carbon}, "constraints": {"carbon": 20, "cost": 0}}
    stopped = harness.train(run, kill_worker, env=Plant, workers=2, total_steps=10**8, **options, **learner)
    resumed = harness.resume(run, total_steps=stopped.state["steps"] + 600)
    replayed = ss.replay(run)
    assert (replayed.steps, replayed.compared_with_checkpoint) == (resumed.result.steps, True)
    lines = read_metrics(run)
    assert any("metric_carbon" in line for line in lines)
    assert any(line.get("multiplier_carbon") for line in lines) == (learner["algorithm"] != "cmaes")


@pytest.mark.slow
@pytest.mark.parametrize(
    ("algorithm", "steps", "seeds"),
    [("cmaes", 300_000, 1), ("dqn", 40_000, 6), ("sac", 12_000, 1), ("mbpg", 10_000, 1)],
)
def test_each_kind_of_learner_ends_near_its_limit_in_any_unit(
    algorithm: str, steps: int, seeds: int, tmp_path: Path
) -> None:
    options = {"env_kwargs": {"is_discrete": algorithm == "dqn", "unit": 1e4}, "constraints": {"cost": 1e4 * LIMIT}}
    options |= {"algorithm": algorithm, "total_steps": steps, "show": "none"}
    verdicts = [ss.train(Turbine, seed=seed, run=tmp_path / str(seed), **options).verdict for seed in range(seeds)]
    for verdict in verdicts:
        assert verdict.metrics["cost"].mean < 1.5e4 * LIMIT  # 8 times the limit without the constraint
        assert verdict.mean > 0.7 * OPTIMUM


@pytest.mark.slow
@pytest.mark.parametrize(
    ("options", "message"),
    [
        ({"algorithm": "lqr"}, "lqr"),
        ({"constraints": {"cost": "controller"}}, "needs your controller"),
        ({"scenarios": LISTS | {"test": list_weeks(98, 101)}}, "cannot begin 'week 100'"),
    ],
)
def test_a_run_that_cannot_work_is_refused_at_once(options: dict[str, Any], message: str, tmp_path: Path) -> None:
    with pytest.raises(ss.ConfigError, match=message):
        ss.train(Plant, run=tmp_path, show="none", **{"scenarios": LISTS, "constraints": {"cost": 1}} | options)
