"""`no` and `off` are texts in YAML, which Python takes for true, so a boolean argument refuses them."""

from __future__ import annotations

from pathlib import Path

import pytest

import slipstream as ss
from slipstream.assembly.user_objects import check_truth_values
from slipstream.config.scenario_csv import read_table

REMEDY = "sutton_barto_reward: '(no|Off)' is a text, and not a boolean; write true or false"


def test_a_configuration_is_refused_before_anything_is_written(tmp_path: Path) -> None:
    file = tmp_path / "mine.yaml"
    file.write_text("env_kwargs: {sutton_barto_reward: no}\n")
    with pytest.raises(ss.ConfigError, match=REMEDY):
        ss.train("CartPole-v1", config=file, run=tmp_path / "run")
    assert not (tmp_path / "run").exists()


def test_an_evaluation_is_refused() -> None:
    with pytest.raises(ss.ConfigError, match=REMEDY):
        ss.evaluate(lambda obs: 0, env="CartPole-v1", env_kwargs={"sutton_barto_reward": "Off"})


def test_another_argument_takes_such_a_text() -> None:
    def make_market(country: str = "SE", is_open: bool = True) -> None:
        """Only its signature counts."""

    check_truth_values(make_market, {"country": "NO", "is_open": False})
    with pytest.raises(ss.ConfigError, match="is_open: 'NO'"):
        check_truth_values(make_market, {"is_open": "NO"})


def test_a_spreadsheet_in_another_language_keeps_its_booleans() -> None:
    table = read_table(b"name;wet;town\na;WAHR;Vero\nb;FALSCH;Waar\n", "weeks.csv")
    assert [row.cells for row in table.rows] == [["a", True, "Vero"], ["b", False, "Waar"]]
