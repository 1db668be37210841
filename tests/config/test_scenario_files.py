"""Scenarios, metrics and constraints as users write and save them."""

from __future__ import annotations

import csv
import io
import json
import random
from contextlib import suppress
from pathlib import Path
from typing import Any

import pytest
import yaml

import slipstream as ss
from slipstream.config.metrics import normalize_constraints, normalize_metrics
from slipstream.config.scenario_lists import normalize_scenarios

TABLE = "name,split,seed,week,env_kwargs.size\nMärz,train,,9,1.5\n007,test,3,10,2\n"
LISTS = {
    "train": [{"name": "März", "options": {"week": 9}, "env_kwargs": {"size": 1.5}}],
    "test": [{"name": "007", "seed": 3, "options": {"week": 10}, "env_kwargs": {"size": 2}}],
}
SAVED = {
    "plain.csv": TABLE.encode(),
    "excel.CSV": TABLE.replace("\n", "\r\n").encode("utf-8-sig"),
    "german.csv": TABLE.replace(",", ";").replace("1.5", "1,5").encode("cp1252"),
    "unicode.txt": TABLE.replace(",", "\t").encode("utf-16"),
    "titled.csv": f"Weeks of 2024,,,,\n\n{TABLE},,,,\n".encode(),
    "typed.csv": TABLE.replace(",", ", ").replace("name", "Name").replace("train", "Training").encode(),
    "plain.yaml": yaml.safe_dump(LISTS).encode(),
    "exponent.yml": yaml.safe_dump(LISTS).replace("1.5", "15e-1").encode("utf-16"),
    "plain.json": json.dumps(LISTS).encode(),
}


@pytest.mark.parametrize("name", SAVED)
def test_a_file_as_people_save_it_gives_the_same_lists(name: str, tmp_path: Path) -> None:
    (tmp_path / name).write_bytes(SAVED[name])
    assert normalize_scenarios(tmp_path / name) == LISTS


def test_a_data_frame_is_a_table() -> None:
    pandas = pytest.importorskip("pandas")
    assert normalize_scenarios(pandas.read_csv(io.StringIO(TABLE))) == LISTS


def test_random_tables_are_read_as_they_were_written(tmp_path: Path) -> None:
    rng = random.Random(0)
    file = tmp_path / "table.csv"
    for _ in range(200):
        columns = rng.sample(["week", "load", "site", "Größe", "wind speed"], rng.randint(1, 4))
        values = [rng.randint(-9999, 9999), rng.gauss(0, 1e-5), True, "north", 'a, "b"; c', "2024-01-05", [1, 2.5]]
        rows = [{column: rng.choice(values) for column in columns}] * rng.randint(1, 6)
        with file.open("w", newline="", encoding=rng.choice(["utf-8", "utf-16", "cp1252"])) as stream:
            writer = csv.DictWriter(stream, columns, delimiter=rng.choice(",;\t") if len(columns) > 1 else ",")
            writer.writeheader()
            writer.writerows(rows)
        assert [each["options"] for each in normalize_scenarios(file)["train"]] == rows


def test_a_damaged_file_is_read_or_refused(tmp_path: Path) -> None:
    rng = random.Random(0)
    read = 0
    for name in rng.choices(list(SAVED), k=400):
        data = bytearray(SAVED[name])
        data[rng.randrange(len(data))] = rng.choice(b'\0\xff\n",;:[{-.')
        (tmp_path / name).write_bytes(data)
        with suppress(ss.ConfigError):
            read += bool(normalize_scenarios(tmp_path / name))
    assert 0 < read < 400


@pytest.mark.parametrize(
    ("text", "message"),
    [
        ("", "empty"),
        ("name,week\n", "empty"),
        ("1,2\n3,4\n", "no header"),
        ("name,week\na,1,5\n", "line 2 has 3 cells"),
        ('name,load\na,"1,500"\n', "thousands separator"),
        ("name,load\na,1\nb,(7)\n", "in load is no plain number"),
        ("name,split\na,train\nb,\n", "has no split"),
        ("name,split\na,tset\n", "Did you mean 'test'"),
        ("name,week\na,1\na,2\n", "two scenarios have the name 'a'"),
    ],
)
def test_a_table_that_is_unclear_is_refused(text: str, message: str, tmp_path: Path) -> None:
    (tmp_path / "table.csv").write_text(text)
    with pytest.raises(ss.ConfigError, match=message):
        normalize_scenarios(tmp_path / "table.csv")


@pytest.mark.parametrize(
    ("normalize", "given", "message"),
    [
        (normalize_scenarios, [{"week": 1}], "belongs into options"),
        (normalize_scenarios, {"seed": 1}, "put it into a list"),
        (normalize_scenarios, [3], "not a dictionary"),
        (normalize_scenarios, [{"seed": -1}], "negative"),
        (normalize_scenarios, [{}] * 10_001, "more than 10,000"),
        (normalize_metrics, {"cost": "summ"}, "Did you mean 'sum'"),
        (normalize_metrics, {"cost": max}, "in quotes"),
        (normalize_metrics, {"return": "sum"}, "cannot name a metric"),
        (normalize_metrics, {"time": "within(bg, 180, 70)"}, "the lower one first"),
        (normalize_constraints, {"cost": float("nan")}, "is not a limit"),
        (normalize_constraints, ["cost"], "not a dictionary"),
    ],
)
def test_a_bad_value_is_named(normalize: Any, given: object, message: str) -> None:
    with pytest.raises(ss.ConfigError, match=message):
        normalize(given)
