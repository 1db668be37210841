"""Evaluation of controllers, paired comparisons, and episodes as tables."""

from __future__ import annotations

import csv
import json
from pathlib import Path
from typing import Any

import pytest
from plants import (
    Alternate,
    Idle,
    Logged,
    Masked,
    Match,
    Panel,
    Valve,
    name_sign,
    open_valve,
    operate_panel,
    take_first_allowed,
)

import slipstream as ss
from slipstream.cli import main as cli


class Toggle:
    """A controller with state, which fails if it outlives an episode."""

    def __init__(self) -> None:
        self.actions = [0, 1] * 5

    def __call__(self, obs: Any) -> int:
        return self.actions.pop()


@pytest.mark.parametrize(
    ("env", "controller", "mean"),
    [
        (Match, name_sign, 10),
        (Valve, open_valve, 10),
        (Panel, operate_panel, 10),
        (Masked, take_first_allowed, 10),
        (Alternate, Toggle, 9),
    ],
)
def test_a_controller_acts_in_the_environment_s_own_spaces(env: type, controller: Any, mean: float) -> None:
    evaluation = ss.evaluate(controller, 6, env=env, copies=2)
    assert evaluation.returns == pytest.approx([mean] * 6)
    assert evaluation.info_ranges == {"time": {"min": 1, "mean": 5.5, "max": 10}}


@pytest.mark.parametrize(
    ("env", "controller", "cause"),
    [
        (Match, lambda obs: 1 // 0, "raised ZeroDivisionError"),
        (Match, lambda obs: 0.5, "returned 0.5"),
        (Match, lambda obs: None, "returned None"),
        (Valve, lambda obs: [1, 2], r"returned \[1, 2\]"),
        (Valve, lambda obs: float("nan"), "returned nan"),
        (Masked, lambda obs: 0, "mask forbids"),
    ],
)
def test_a_faulty_controller_is_named_with_the_observation(env: type, controller: Any, cause: str) -> None:
    with pytest.raises(ss.ConfigError, match=rf"{cause}.* for the observation \["):
        ss.evaluate(controller, 3, env=env)


def test_both_sides_play_the_same_episodes() -> None:
    same = ss.evaluate(lambda obs: 0, 20, env=Match, against=lambda obs: 0)
    assert same.std > 0
    assert (same.against.low, same.against.high, same.against.outcome) == (0, 0, "not distinguishable")
    worse = ss.evaluate(lambda obs: 0, 20, env=Match, against=name_sign).against
    assert (worse.outcome, worse.mean, worse.difference) == ("worse", 10, pytest.approx(same.mean - 10))
    assert ss.evaluate(name_sign, 1, env=Match, against=lambda obs: 0).against.outcome == "not distinguishable"


def test_every_environment_has_baselines() -> None:
    baselines = ss.evaluate(name_sign, 40, env=Idle, baselines=True).baselines
    assert [figures["mean"] for figures in baselines.values()] == [pytest.approx(5, abs=1), 10, 0]


def test_episodes_are_saved_as_a_table_once(tmp_path: Path) -> None:
    ss.evaluate(name_sign, 2, env=Match, save=(file := tmp_path / "episodes.csv"))
    rows = list(csv.DictReader(file.read_text().splitlines()))
    assert " ".join(rows[0]) == "episode step obs_0 obs_1 action reward terminated truncated info_time info_note"
    assert [row["truncated"] for row in rows] == (["0"] * 9 + ["1"]) * 2
    assert all(int(row["action"]) == (float(row["obs_0"]) > 0) and row["info_note"] == "'=1+1" for row in rows)
    with pytest.raises(ss.ConfigError, match="not overwritten"):
        ss.evaluate(name_sign, 2, env=Match, save=file)


@pytest.mark.trains
def test_the_report_plots_the_controller_beside_the_policy(tmp_path: Path, capsys: pytest.CaptureFixture[str]) -> None:
    run = str(ss.train(Match, total_steps=500, run=tmp_path / "run", show="none").directory)
    assert cli.run(["eval", run, "--against", "plants:name_sign"]) == 0
    assert "worse than name_sign" in capsys.readouterr().out
    ours, theirs = json.loads(Path(run, "episode.json").read_text()).values()
    assert ours["obs_0"] == theirs["obs_0"]
    assert theirs["reward"] == [1] * 10
    assert cli.run(["report", run]) == 0
    assert "against name_sign" in Path(run, "report.html").read_text()
    assert ss.evaluate(name_sign, env=Match, against=run).against.outcome == "better"
    assert cli.run(["watch", run]) == 2
    assert "slipstream report" in capsys.readouterr().err


@pytest.mark.slow
def test_evaluation_uses_the_simulators_of_training_and_shows_progress(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, capsys: pytest.CaptureFixture[str]
) -> None:
    options = {"env_kwargs": {"folder": str(tmp_path), "wait": 0.002}, "waits": True, "workers": 3, "algorithm": "ppo"}
    run = ss.train(Logged, total_steps=500, run=tmp_path / "run", show="none", **options)
    for file in tmp_path.glob("steps-*"):
        file.unlink()
    monkeypatch.setattr("slipstream.evaluation.asked_episodes.FIRST_PROGRESS_SECONDS", 0.0)
    assert ss.evaluate(run, 16).episodes == 16
    assert {file.name for file in tmp_path.glob("steps-*")} == {"steps-0", "steps-1", "steps-2"}
    assert "of 16 episodes" in capsys.readouterr().err
