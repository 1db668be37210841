"""A cell means the same in a list of scenarios as in a log."""

from __future__ import annotations

import warnings
from pathlib import Path

import numpy as np
import pytest
from gymnasium import spaces

from slipstream.config.scenario_lists import normalize_scenarios
from slipstream.envs.core.spaces import make_action_decoder, make_observation_encoder
from slipstream.errors import ConfigError
from slipstream.experience.logs.steps import read_steps

Reading = tuple[list[float] | None, bool]  # the numbers unless they are refused, and whether there is a warning


def read_both(folder: Path, cells: list[str], delimiter: str) -> tuple[Reading, Reading]:
    rows = [["obs", "action", "reward"], *(["0", "0", f'"{cell}"' if delimiter in cell else cell] for cell in cells)]
    (file := folder / "table.csv").write_text("\n".join(map(delimiter.join, rows)), encoding="utf-8")
    of_log = make_observation_encoder(spaces.Box(0, 9, ())), make_action_decoder(spaces.Discrete(3))
    readers = (
        lambda: [each["options"]["reward"] for each in normalize_scenarios(file)["train"]],
        lambda: read_steps(file, *of_log, "init", True).reward.tolist(),
    )
    readings = []
    for read in readers:
        with warnings.catch_warnings(record=True) as caught:
            warnings.simplefilter("always")
            try:
                numbers = np.float32(read()).tolist()
            except ConfigError:
                numbers = None
        readings.append((numbers, numbers is not None and any("thousands" in str(each.message) for each in caught)))
    return readings[0], readings[1]


@pytest.mark.parametrize(
    ("cells", "delimiter", "numbers", "warns"),
    [
        (["1.250,5", "3"], ";", [1250.5, 3], False),
        (["1,250.5", "1,500"], ",", [1250.5, 1500], False),
        (["1.250", "0,5"], ";", [1250, 0.5], False),
        (["1,250", "0,5"], ";", [1.25, 0.5], False),
        (["1.250", "1.000.000"], ";", [1250, 1e6], False),
        (["1 250,5", "1'250", "\u22120,25"], ";", [1250.5, 1250, -0.25], False),
        (["46,071396", "0.5"], ";", [46.071396, 0.5], False),
        (["1.250", "950"], ",", [1.25, 950], False),
        (["1.250", "950"], ";", [1.25, 950], True),
        (["1,250", "950"], ";", None, False),
        (["1.250", "0,5", "0.5"], ";", None, False),
        (["1,2,3", "4"], ";", None, False),
        (["12.5,3", "0,5"], ";", None, False),
    ],
)
def test_the_numbers_of_a_file(
    cells: list[str], delimiter: str, numbers: list[float] | None, warns: bool, tmp_path: Path
) -> None:
    expected = None if numbers is None else np.float32(numbers).tolist(), warns
    assert read_both(tmp_path, cells, delimiter) == (expected, expected)


def test_drawn_numbers_are_read_alike_and_never_wrongly_in_silence(tmp_path: Path) -> None:
    rng = np.random.default_rng(0)
    read = 0
    for _ in range(150):
        decimal, thousands = [(".", ""), (".", ","), (",", ""), (",", "."), (",", " "), (".", "'")][rng.integers(6)]
        digits = rng.integers(5, size=2)
        numbers = [round(rng.normal() * 10.0 ** rng.integers(7), each) for each in digits]
        marks = str.maketrans({".": decimal, ",": thousands})
        cells = [f"{number:,.{each}f}".translate(marks) for number, each in zip(numbers, digits, strict=True)]
        first, second = read_both(tmp_path, cells, ";" if decimal == "," else ",")
        assert first == second, cells
        assert first[0] is None or first[1] or first[0] == np.float32(numbers).tolist(), cells
        read += first[0] is not None
    assert read > 130
