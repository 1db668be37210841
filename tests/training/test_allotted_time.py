"""Whole runs take the counts of their allotment. Their clock advances with the steps, so no test waits for a budget."""

from __future__ import annotations

import json
import os
import time
from pathlib import Path
from typing import Any

import gymnasium as gym
import numpy as np
import pytest
from plants import Match, Valve, name_sign, open_valve
from step_clock import Slowed, spend

import slipstream as ss
from slipstream.evaluation.play import progress
from slipstream.training.answer.conclusion import format_ending

pytestmark = pytest.mark.trains
TOLERANCE_SECONDS = 6  # of two minutes


def read_allotment(run: ss.Result) -> dict[str, Any]:
    return json.loads((run.directory / "allotment.json").read_text())


def make_slow_valve() -> gym.Env:
    """An episode takes 20 s."""
    return Slowed(Valve(length=50), 0.4)


def open_too_far(obs: np.ndarray) -> float:
    return open_valve(obs) + 5


@pytest.mark.slow
@pytest.mark.quiet
@pytest.mark.usefixtures("step_clock")
def test_a_budget_sets_the_time_of_long_episodes_aside(tmp_path: Path) -> None:
    options = {"waits": False, "workers": 2, "copies": 1, "algorithm": "ppo", "show": "none"}
    run = ss.train(make_slow_valve, base=open_too_far, time_budget="2m", run=tmp_path / "run", **options)
    assert run.steps > 0
    assert run.verdict.played >= 3, run.verdict
    assert [other.name for other in run.verdict.comparisons] == ["the controller open_too_far"]
    spent = read_allotment(run)
    assert sum(spent["taken"].values()) < 120 + TOLERANCE_SECONDS
    assert spent["allotted"]["test"]["episodes"] == 3
    assert "of 120 s: examination" in " ".join(format_ending(run.summary).split())


class Busy(Match):
    """Its steps take as long as a file says, as on a machine that other programs have filled."""

    def __init__(self, place: str) -> None:
        super().__init__()
        self.file = Path(place) / "busy"

    def step(self, action: Any) -> Any:
        if self.file.exists():
            spend(float(self.file.read_text()))
        return super().step(action)


def think_long(obs: np.ndarray) -> int:
    """Ten actions take a minute of the clock, and no real time."""
    spend(6.0, real_seconds=0.0)
    return name_sign(obs)


@pytest.mark.usefixtures("step_clock", "negligible_steps")
def test_without_a_limit_a_slow_controller_is_measured_as_a_quick_one_is(tmp_path: Path) -> None:
    options = {"total_steps": 400, "workers": 1, "seed": 3, "show": "none"}
    quick = ss.train(Match, against=name_sign, run=tmp_path / "quick", **options)
    slow = ss.train(Match, against=think_long, run=tmp_path / "slow", **options)
    assert read_allotment(slow)["taken"]["control experiment"] > 60
    assert read_allotment(slow)["allotted"] == read_allotment(quick)["allotted"]
    assert (slow.verdict.outcome, slow.verdict.played, slow.verdict.mean) == ("lost", 100, quick.verdict.mean)
    assert "time" not in slow.summary


@pytest.mark.slow
@pytest.mark.quiet
@pytest.mark.usefixtures("step_clock")
def test_the_ending_says_that_the_deadline_has_stopped_the_test(tmp_path: Path) -> None:
    def fill_machine(*_: object) -> None:
        (tmp_path / "next").write_text("0.02")
        os.replace(tmp_path / "next", tmp_path / "busy")

    options = {"env_kwargs": {"place": str(tmp_path)}, "total_steps": 400, "workers": 1, "copies": 2, "show": "none"}
    limits = {"max_seconds": 15}
    run = ss.train(Busy, against=name_sign, limits=limits, on_checkpoint=fill_machine, run=tmp_path / "run", **options)
    verdict = run.verdict
    assert 0 < verdict.played < verdict.planned
    assert f"stopped the test after {verdict.played} of {verdict.planned} scenarios" in str(verdict)
    assert "the limit stopped the test early" in " ".join(format_ending(run.summary).split())
    assert sum(run.summary["time"]["taken"].values()) < 15 + 5


class Opening(Match):
    """All episodes begin alike, and last longer than any test."""

    def __init__(self) -> None:
        super().__init__(length=10**6)

    def observe(self) -> np.ndarray:
        self.obs = np.zeros(2, np.float32)
        return self.obs


@pytest.mark.usefixtures("negligible_steps")
def test_a_test_without_a_whole_episode_gives_no_figure(tmp_path: Path) -> None:
    run = ss.train(Opening, total_steps=10_000, workers=1, run=tmp_path, show="none")
    verdict = run.verdict
    assert (verdict.mean, verdict.fresh, verdict.outcome) == (None, False, "undecided")
    assert "was not measured" in str(verdict)
    assert "cut at 15,000 steps, before any had ended" in str(verdict)
    assert "same one" not in str(verdict)
    assert ss.judge(run, 3, evaluate_time_limit=50, show="none").mean in (0, 50)


def test_a_long_measurement_shows_its_progress_and_how_to_skip_it(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, capsys: pytest.CaptureFixture[str]
) -> None:
    monkeypatch.setattr(progress, "FIRST_SECONDS", 0.0)
    ss.train(Match, against=name_sign, total_steps=200, workers=1, run=tmp_path, show="plain")
    control, test = (line for line in capsys.readouterr().out.splitlines() if "--no-verdict" in line)
    assert "control experiment: the controller name_sign plays one whole episode" in control
    assert "Ctrl-C" in test


def hang_in_late_episodes(obs: np.ndarray) -> int:
    if Path("trained").exists():
        time.sleep(600)
    return name_sign(obs)


@pytest.mark.slow
def test_a_player_that_hangs_ends_a_test_without_a_limit(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.chdir(tmp_path)
    run = ss.train(Match, against=hang_in_late_episodes, total_steps=200, workers=1, show="none")
    Path("trained").touch()
    run = ss.resume(run, total_steps=run.steps + 200, limits={"hang_seconds": 3}, show="none")
    assert run.verdict.outcome == "undecided"
    assert "not returned for 3 s (limits.hang_seconds): it hangs in hang_in_late_episodes" in str(run.verdict)
