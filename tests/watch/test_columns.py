"""Aligned columns keep the user's text as it is."""

import random

import pytest

from slipstream.display import align_columns


def test_markup_stays_text_and_wide_letters_take_two_cells() -> None:
    rows = [["[bold]a[/]", ":smile:", "1"], ["東京", "", "200"]]
    assert align_columns(rows, right=[2]) == ["[bold]a[/]  :smile:    1", "東京                 200"]
    assert align_columns([]) == []


def test_no_cell_is_wrapped_or_cut(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setenv("COLUMNS", "20")
    monkeypatch.setenv("FORCE_COLOR", "1")
    monkeypatch.setenv("TERM", "dumb")
    rng = random.Random(0)
    cells = ["", "a", "  indented", "[red]", "word " * 80 + "end"]
    for _ in range(100):
        count = rng.randint(1, 5)
        rows = [rng.choices(cells, k=count) for _ in range(rng.randint(1, 5))]
        widths = [max(map(len, column)) for column in zip(*rows, strict=True)]
        assert align_columns(rows) == ["  ".join(map(str.ljust, row, widths)).rstrip() for row in rows]
        assert align_columns(rows, range(count)) == ["  ".join(map(str.rjust, row, widths)).rstrip() for row in rows]
