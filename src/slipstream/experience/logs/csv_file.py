"""Finds the header and the steps in a CSV log, and reads its columns as arrays."""

from __future__ import annotations

import io
import itertools
import re
import warnings
from collections.abc import Iterator
from contextlib import suppress
from pathlib import Path

import numpy as np

from slipstream.config.csv_reader import (
    DELIMITERS,
    GUESS,
    SEPARATOR,
    NumberFormat,
    decode_csv,
    split_records,
    translate_cell,
)
from slipstream.errors import ConfigError, abbreviate_value
from slipstream.experience.logs.column_names import ExpectedColumns
from slipstream.experience.logs.row_selection import RowSelection
from slipstream.rollout import Array

MAX_BYTES = 512 * 2**20
MAX_TITLE_ROWS, MAX_HEADER_CHARACTERS = 100, 2**20
CHUNK_ROWS = 2_000
TRUE, FALSE = ("true", "yes", "y", "t", "vrai"), ("false", "no", "n", "f", "faux")
WORDS = dict.fromkeys(TRUE, "1") | dict.fromkeys(FALSE, "0")
NUMBER = re.compile(r"""[-+\u2212\[\]='"\s.,]*(\d[-+\d\s.,'\u2019eE\]"]*|nan|inf)""", re.IGNORECASE)


class GuessWarning(UserWarning):
    """A row or a number of a log may mean something else than it is read as."""


def read_columns(file: Path, expected: ExpectedColumns) -> tuple[dict[str, Array], Array]:
    """Return the expected columns that the file has, and the line of each row. An empty cell is NaN.

    Raises:
        ConfigError: the file is too large, lacks a column, or has a cell that is no number.
    """
    if (size := file.stat().st_size) > MAX_BYTES:
        raise ConfigError(f"it has {size >> 20:,} MiB, and the limit is {MAX_BYTES >> 20} MiB")
    text = decode_csv(file.read_bytes())
    delimiter, titles, header = _find_header(text, expected)
    places = expected.locate(header)
    numeric = [index for name, index in places.items() if name not in expected.texts]
    selection = RowSelection(header, numeric, places.get("episode"))
    rows = _skip_units(_read_rows(text, delimiter, titles, header, selection), numeric)
    chunks = []
    lines: list[int] = []
    while chunk := list(itertools.islice(rows, CHUNK_ROWS)):
        lines += [line for line, _ in chunk]
        chunks.append([SEPARATOR.join([row[index] for _, row in chunk]) for index in places.values()])
    if not chunks:
        raise ConfigError("it has no rows below its header")
    cells = dict(zip(places, map(SEPARATOR.join, zip(*chunks, strict=True)), strict=True))
    numbers = {name: column for name, column in cells.items() if name not in expected.texts}
    written = NumberFormat.from_columns(numbers.values(), delimiter)
    _warn_of_doubtful_point(file, numbers, written)
    columns = {
        name: _parse_texts(column) if name in expected.texts else _parse_numbers(name, column, written, lines)
        for name, column in cells.items()
    }
    if selection.left_out:
        warnings.warn(f"{file}: {selection.describe_left_out()}", GuessWarning, stacklevel=1)
    return columns, np.array(lines)


def _find_header(text: str, expected: ExpectedColumns) -> tuple[str, int, list[str]]:
    """Return the delimiter, the lines up to the header's end, and the header: the row with the most expected names."""
    lines = list(itertools.islice(io.StringIO(text[:MAX_HEADER_CHARACTERS], newline=None), MAX_TITLE_ROWS))
    best, rank = (",", 0, list[str]()), (0, 0)
    for delimiter, first in itertools.product(f"{DELIMITERS} ", range(len(lines))):
        with suppress(ConfigError):
            end, cells = next(split_records(lines, delimiter, first))
            names = [name.strip() for name in cells]
            matches = expected.count_matches(names)
            if (own := (matches, 0 if matches or delimiter == " " else len(names))) > rank:
                best, rank = (delimiter, end, names), own
    return best


def _read_rows(
    text: str, delimiter: str, titles: int, header: list[str], selection: RowSelection
) -> Iterator[tuple[int, list[str]]]:
    """Yield the rows of data with their lines, each with as many cells as the header."""
    records = split_records(io.StringIO(text, newline=None), delimiter, titles, is_strict=True)
    width = len(header)
    for line, row in selection.select_steps(records):
        if len(row) != width:
            if any(cell.strip() for cell in row[width:]):
                raise ConfigError(
                    f"line {line:,} has {len(row)} cells, the header {width}; a number with a decimal comma needs "
                    "quotes, or another delimiter"
                )
            row.extend([""] * (width - len(row)))
        yield line, row


def _skip_units(rows: Iterator[tuple[int, list[str]]], numeric: list[int]) -> Iterator[tuple[int, list[str]]]:
    """Leave out a row of units directly below the header."""
    first = list(itertools.islice(rows, 1))
    if first and are_units([first[0][1][index] for index in numeric]):
        return rows
    return itertools.chain(first, rows)


def are_units(cells: list[str]) -> bool:
    """Tell whether the cells of numeric columns hold units, such as `m/s`, `[K]`, `-` or `1`, instead of values."""
    filled = [cell.strip() for cell in cells if cell.strip()]
    texts = [cell for cell in filled if not NUMBER.fullmatch(cell)]
    ones = [cell for cell in filled if cell in ("1", "[1]")]
    if len(texts) + len(ones) < len(filled) or len(ones) >= len(texts):
        return False
    return not all(translate_cell(text).casefold() in WORDS for text in texts)


def _warn_of_doubtful_point(file: Path, cells: dict[str, str], written: NumberFormat) -> None:
    pointed = [] if written.marks else [name for name, column in cells.items() if "." in column]
    for name in pointed:
        for cell in filter(written.is_guess, map(str.strip, cells[name].split(SEPARATOR))):
            warnings.warn(f"{file}: the point of {cell!r} in {name} {GUESS}", GuessWarning, stacklevel=1)
            return


def _parse_texts(column: str) -> Array:
    return np.array([cell.strip().removeprefix("'") for cell in column.split(SEPARATOR)], object)


def _parse_numbers(name: str, column: str, written: NumberFormat, lines: list[int]) -> Array:
    """A column that has the file's decimal mark alone, as nearly all do, is converted at once."""
    cells = column.split(SEPARATOR)
    mark = written.marks or "."
    if len(mark) == 1 and ".,".replace(mark, "") not in column:
        with suppress(ValueError):
            return np.fromiter(map(float, column.replace(mark, ".").split(SEPARATOR)), np.float64, len(cells))
    numbers = {}
    for cell in dict.fromkeys(cells):
        try:
            plain = written.spell_plainly(translate_cell(cell.strip("[]'=\" \t\xa0")))
            numbers[cell] = float(WORDS.get(plain.casefold(), plain) or "nan")
        except (ConfigError, ValueError) as error:
            reason = error if isinstance(error, ConfigError) else "is not a number"
            place = f"line {lines[cells.index(cell)]:,}: {name}"
            raise ConfigError(f"{place} is {abbreviate_value(cell)}, which {reason}") from None
    return np.fromiter(map(numbers.__getitem__, cells), np.float64, len(cells))
