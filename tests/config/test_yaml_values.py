"""Unquoted values in a user's configuration, on the command line, and in the files that runs have stored."""

from __future__ import annotations

import datetime
import random
import warnings
from pathlib import Path

import pytest
import yaml

from slipstream.cli.train_options import parse_train_arguments
from slipstream.config.files import FORMAT, load_config, run_from_dict, run_to_dict, save_config
from slipstream.config.request import read_request
from slipstream.config.yaml_files import SEARCH_HEADING, parse_yaml, read_yaml, to_yaml

ARGUMENTS = [  # as typed, its value, and whether a warning names it
    ("17:30", "17:30", False),
    ("1e-3", 0.001, False),
    ("1_000", 1000, False),
    ("'12E4'", "12E4", False),
    ("!!str 12", "12", False),
    ("2024-01-05", datetime.date(2024, 1, 5), False),
    ("010", "010", True),
    ("07", 7, True),
    ("no", False, True),
    ("inf", "inf", True),
    ("12E4", 120000.0, True),
]


@pytest.mark.parametrize(("typed", "value", "warns"), ARGUMENTS)
def test_an_argument_arrives_as_written_or_with_a_warning(
    typed: str, value: object, warns: bool, tmp_path: Path
) -> None:
    (tmp_path / "mine.yaml").write_text(f"verdict: no\nenv_kwargs:\n  on: {typed}\n")
    with warnings.catch_warnings(record=True) as caught:
        warnings.simplefilter("always")
        file = read_request("CartPole-v1", {"config": tmp_path / "mine.yaml"}).file
        flags = parse_train_arguments(["CartPole-v1", "--env-kwargs", f"{{on: {typed}}}"]).settings
    assert repr(file["env_kwargs"]) == repr(flags["env_kwargs"]) == repr({"on": value})
    assert file["verdict"] is False
    messages = {str(each.message) for each in caught}
    assert len(messages) == 2 * warns
    assert all(f"on: {typed} is read as" in message for message in messages)


def test_scenarios_in_a_configuration_are_read_as_in_their_own_file(tmp_path: Path) -> None:
    file = tmp_path / "mine.yaml"
    file.write_text("scenarios:\n- {name: 1.10, options: {start: 17:30, day: '2024-01-05', T: 1e3, t: 0}}\n")
    options = {"start": "17:30", "day": "2024-01-05", "T": 1000.0, "t": 0}
    assert read_request(None, {"config": file}).file["scenarios"] == {"train": [{"name": "1.10", "options": options}]}
    for typed, value in (("off", False), ("2024-01-05", datetime.date(2024, 1, 5))):  # as in earlier releases
        file.write_text(f"scenarios:\n- options:\n    given: {typed}\n")
        with pytest.warns(UserWarning, match=f"line 3, given: {typed} is read as a (boolean|date)"):
            assert read_request(None, {"config": file}).file["scenarios"]["train"][0]["options"] == {"given": value}


@pytest.mark.filterwarnings("error")
def test_stored_values_keep_their_meaning(tmp_path: Path) -> None:
    rng = random.Random(0)
    texts = ["".join(rng.choices("0018.:_-+eEx", k=rng.randint(0, 5))) for _ in range(600)]
    texts += ["no", "On", "tRue", "inf", "NaN", "Infinity", "~", "<<", "=", "2024-01-05", "0b1", "1" * 5000]
    values = {text: text for text in texts} | {"T": [1e-5, 1e17, -float("inf"), 10**40, True, None], "t": 0.5}
    run = run_from_dict({"env_kwargs": values, "scenarios": {"train": [{"name": "1e3", "options": values}]}})
    file = tmp_path / "config.yaml"
    save_config(run, file)
    assert load_config(file) == run
    assert parse_yaml(to_yaml(values), "an excerpt") == values
    formerly = yaml.safe_dump(run_to_dict(run))  # as releases up to 0.5 have written it
    for text in (formerly, f"format: {FORMAT}\n{formerly}"):
        file.write_text(text)
        assert load_config(file) == run
    file.write_text(f"{SEARCH_HEADING}`\n" + yaml.safe_dump({"env_kwargs": values}))
    assert read_yaml(file) == {"env_kwargs": values}
