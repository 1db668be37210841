"""A test of what a policy may have learned by heart is refused or gives no win, unless that is the whole task."""

from __future__ import annotations

from pathlib import Path
from typing import Any

import numpy as np
import pytest
from weeks import Plant, list_weeks

import slipstream as ss
from slipstream.config.files import run_from_dict
from slipstream.config.run import UserObjects
from slipstream.evaluation.seen_data import is_test_seen

WEEKS = list_weeks(0, 4)


def add_seed(scenarios: list[dict[str, Any]], seed: int) -> list[dict[str, Any]]:
    return [each | {"seed": seed} for each in scenarios]


def stand_still(obs: Any) -> Any:
    return np.float32([0])


@pytest.mark.parametrize(
    ("options", "is_seen"),
    [
        ({"scenarios": {"train": WEEKS}}, True),
        ({"scenarios": {"train": WEEKS[:1]}}, False),
        ({"scenarios": {"train": [{"name": "a"}, {"name": "b"}]}}, False),
        ({"scenarios": {"train": [{"seed": 1}, {"seed": 2}]}}, True),
        ({"scenarios": {"train": [{"seed": 1}], "test": [{"seed": 2}, {"seed": 3}]}}, False),
        ({"scenarios": {"train": WEEKS, "validation": list_weeks(3, 9)}}, True),
        ({"scenarios": {"train": WEEKS, "validation": list_weeks(4, 9)}}, False),
        ({"scenarios": {"train": add_seed(WEEKS, 1), "test": add_seed(WEEKS, 2)}}, True),
        ({"scenarios": {"train": WEEKS, "test": WEEKS}, "evaluate_env_kwargs": {"size": 2}}, False),
        ({"scenarios": {"train": WEEKS}, "env_kwargs": {"size": 2}, "evaluate_env_kwargs": {"size": 2}}, True),
    ],
)
def test_which_lists_repeat_training(options: dict[str, Any], is_seen: bool) -> None:
    assert is_test_seen(run_from_dict(options), UserObjects()) == is_seen


@pytest.mark.heavy
@pytest.mark.parametrize("other", ["train", "validation"])
def test_a_test_list_that_shares_a_scenario_is_refused(other: str, tmp_path: Path) -> None:
    lists = {"train": list_weeks(20, 24), other: WEEKS, "test": list_weeks(3, 9)}
    with pytest.raises(ss.ConfigError, match=r"scenarios.test: 'week 3' .*fixed_task=True"):
        ss.train(Plant, scenarios=lists, run=tmp_path / "run", show="none")
    assert not (tmp_path / "run").exists()


@pytest.mark.trains
def test_a_single_list_is_won_once_judge_is_told_that_it_is_the_task(tmp_path: Path) -> None:
    options = {"total_steps": 3_000, "workers": 1, "backend": "thread", "stress": False, "show": "none"}
    run = ss.train(Plant, base=stand_still, scenarios=list_weeks(0, 12), run=tmp_path, **options)
    assert (run.verdict.outcome, run.verdict.delivery) == ("undecided", "controller")
    assert "--fixed-task" in run.verdict.next_step
    assert not ss.evaluate(ss.load(run, "last"), against=stand_still).against.is_won
    assert ss.judge(run, fixed_task=True, show="none").outcome == "won"
    assert not ss.load(run).usage.follows_base
    assert ss.judge(run, show="none").outcome == "won"
    assert ss.judge(run, fixed_task=False, show="none").delivery == "controller"
